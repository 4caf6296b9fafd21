// Objects that belong to another one: the pods of a workload or node, the endpoints and Ingresses of a Service, and so on.

import { hasStatus, list } from './api.js';
import { card, note, span, stack, table } from './dom.js';
import { ingressRoutes } from './fields.js';
import { age } from './format.js';
import { containerStatuses, isReady, sandboxesOf } from './health.js';
import { DAEMON_SETS, DEPLOYMENTS, ENDPOINT_SLICES, INGRESSES, JOBS, NODES, PODS, SERVICES } from './resources.js';
import { CRON_JOBS, REPLICA_SETS, STATEFUL_SETS, collectionPath } from './resources.js';
import { listLink, objectLink, referenceLink } from './route.js';
import { formatSelector, parseFilter } from './selector.js';

/** Maximum number of pods or endpoints in a card. */
const ROWS_MAX = 50;
/** Resources whose `spec.selector` selects pods. */
const SELECTING = [DEPLOYMENTS, REPLICA_SETS, STATEFUL_SETS, DAEMON_SETS, JOBS, SERVICES].map(({ id }) => id);

/** @param {ApiObject} pod */
function podRow(pod) {
  const statuses = containerStatuses(pod);
  const waiting = statuses.find(({ state }) => state?.waiting)?.state?.waiting?.reason;
  const state = pod.metadata.deletionTimestamp ? 'Terminating' : (waiting ?? pod.status?.phase);

  return [
    objectLink(PODS, pod.metadata),
    span(isReady(pod) ? 'good' : state === 'Succeeded' ? 'faint' : 'busy', state),
    sandboxesOf(pod),
    statuses.reduce((sum, { restartCount = 0 }) => sum + restartCount, 0),
    objectLink(PODS, pod.metadata, 'Logs', 'logs'),
  ];
}

/**
 * @param {Strings} query
 * @param {string} namespace
 * @param {string} filter The same selection, as a filter of the pod list.
 * @param {AbortSignal} signal
 */
async function podCard(query, namespace, filter, signal) {
  const pods = await list(collectionPath(PODS, namespace), { ...query, limit: String(ROWS_MAX) }, signal);
  return card(
    listLink(PODS.id, 'Pods', { filter, namespace }),
    pods.length > 0
      ? table(['Name', 'Status', 'Sandbox', 'Restarts', ''], pods.map(podRow))
      : note('There are no pods.'),
    pods.length === ROWS_MAX && note(`Only the first ${ROWS_MAX} are shown.`),
  );
}

/** @param {Metadata} service @param {AbortSignal} signal */
async function endpointCard({ name, namespace }, signal) {
  const labelSelector = `kubernetes.io/service-name=${name}`;
  const slices = await list(collectionPath(ENDPOINT_SLICES, namespace), { labelSelector }, signal);
  const endpoints = slices.flatMap((slice) => slice.endpoints ?? []);

  const rows = endpoints
    .slice(0, ROWS_MAX)
    .map(({ addresses, conditions, targetRef }) => [
      addresses.join(', '),
      conditions?.ready === false ? span('busy', 'No') : span('good', 'Yes'),
      targetRef && referenceLink(targetRef),
    ]);
  const content = rows.length > 0 ? table(['Address', 'Ready', 'Target'], rows) : note('There are no endpoints.');
  return card(`Endpoints (${endpoints.length})`, content);
}

/**
 * Links to the objects in a namespace that match a predicate.
 * @param {string} title
 * @param {Resource} resource
 * @param {string} namespace
 * @param {(object: ApiObject) => boolean | undefined} isRelated
 * @param {AbortSignal} signal
 */
async function linkCard(title, resource, namespace, isRelated, signal) {
  const related = (await list(collectionPath(resource, namespace), {}, signal)).filter(isRelated);
  const links = related.map(({ metadata }) => [
    objectLink(resource, metadata),
    span('faint', ` ${age(metadata.creationTimestamp)}`),
  ]);
  return links.length > 0 && card(title, stack(links));
}

/**
 * Returns cards with the objects that are related to one.
 * @param {Resource} resource
 * @param {ApiObject} object
 * @param {AbortSignal} signal
 */
export function relatedObjects({ id }, { metadata, spec }, signal) {
  const { name, namespace = '', labels = {} } = metadata;
  const labelSelector = SELECTING.includes(id) ? formatSelector(spec?.selector) : '';

  /** @param {ApiObject} ingress */
  const routesHere = (ingress) => ingressRoutes(ingress).some(({ target }) => target?.name === name);
  /** @param {ApiObject} service */
  const selectsThis = (service) => {
    const selector = formatSelector(service.spec?.selector);
    return selector !== '' && parseFilter(selector)(labels, () => '');
  };
  /** @param {ApiObject} job */
  const isOwned = (job) =>
    job.metadata.ownerReferences?.some((owner) => owner.kind === 'CronJob' && owner.name === name);

  /** @type {(Promise<Child> | false)[]} */
  const cards = [
    id === SERVICES.id && endpointCard(metadata, signal),
    labelSelector !== '' && podCard({ labelSelector }, namespace, labelSelector, signal),
    id === NODES.id && podCard({ fieldSelector: `spec.nodeName=${name}` }, '', name, signal),
    id === SERVICES.id && linkCard('Ingresses', INGRESSES, namespace, routesHere, signal),
    id === PODS.id && linkCard('Services', SERVICES, namespace, selectsThis, signal),
    id === CRON_JOBS.id && linkCard('Jobs', JOBS, namespace, isOwned, signal),
  ];
  return Promise.all(cards.map((pending) => pending && pending.catch(omitIfForbidden)));
}

/** @param {unknown} error */
function omitIfForbidden(error) {
  if (hasStatus(error, 403)) return null;
  throw error;
}
