// The fields that the summary shows for each kind, with links to the objects that they name.

import { containersOf } from './containers.js';
import { card, element, span, stack } from './dom.js';
import { age, bytes, count, pairs, parseQuantity } from './format.js';
import { lastSeen } from './health.js';
import { occurrences } from './events.js';
import { pluginFields } from './plugin.js';
import { CLAIMS, DAEMON_SETS, DEPLOYMENTS, EVENTS, INGRESSES, JOBS, NODES, PLUGINS, PODS } from './resources.js';
import { CRON_JOBS, REPLICA_SETS, SERVICES, STATEFUL_SETS } from './resources.js';
import { listLink, objectLink, referenceLink } from './route.js';
import { formatSelector } from './selector.js';

/** Maximum number of characters of an annotation that are shown. The YAML tab has the rest. */
const ANNOTATION_MAX = 200;
/** The annotation in which kubectl repeats the whole object, including the data of a Secret. */
const LAST_APPLIED = 'kubectl.kubernetes.io/last-applied-configuration';

/** @typedef {(object: ApiObject) => Record<string, Child>} FieldReader */

/**
 * Creates a link to an object of the core group.
 * @param {string} kind
 * @param {string | undefined} name
 * @param {string} [namespace]
 */
const coreLink = (kind, name, namespace) => name && referenceLink({ kind, name }, namespace);

/** @param {Status} [status] */
const addresses = (status) => status?.loadBalancer?.ingress?.map(({ ip, hostname }) => ip ?? hostname).join(', ');

/** @type {FieldReader} */
function pod({ metadata: { namespace }, spec = {}, status }) {
  const volumes = (spec.volumes ?? []).flatMap(({ configMap, secret, persistentVolumeClaim }) => [
    coreLink('ConfigMap', configMap?.name, namespace),
    coreLink('Secret', secret?.secretName, namespace),
    coreLink('PersistentVolumeClaim', persistentVolumeClaim?.claimName, namespace),
  ]);
  return {
    Node: spec.nodeName && objectLink(NODES, { name: spec.nodeName }),
    IP: status?.podIP,
    Identity: coreLink('ServiceAccount', spec.serviceAccountName, namespace),
    Volumes: stack(volumes.filter(Boolean)),
  };
}

/** @type {FieldReader} */
const workload = ({ spec = {}, status }) => ({
  Replicas: spec.replicas !== undefined && `${status?.readyReplicas ?? 0} of ${spec.replicas} ready`,
  Images: stack(containersOf((spec.jobTemplate?.spec ?? spec).template?.spec).map(({ image }) => image)),
  Selector: formatSelector(spec.selector),
});

/** @type {FieldReader} */
const service = ({ spec = {}, status }) => ({
  Type: spec.type,
  'Cluster IP': spec.clusterIP,
  'External address': spec.externalName ?? addresses(status),
  Ports: stack(
    (spec.ports ?? []).map(({ name, port, protocol, targetPort, nodePort }) => [
      name && `${name}: `,
      `${port}/${protocol} → ${targetPort}`,
      nodePort && ` (node port ${nodePort})`,
    ]),
  ),
  Selector: formatSelector(spec.selector),
});

/** Returns the routes of an Ingress, and the Service of each. @param {ApiObject} ingress */
export function ingressRoutes({ spec }) {
  const routes = (spec?.rules ?? []).flatMap(({ host = '*', http }) =>
    (http?.paths ?? []).map(({ path = '', backend }) => ({ source: host + path, target: backend.service })),
  );
  return spec?.defaultBackend ? [...routes, { source: 'default', target: spec.defaultBackend.service }] : routes;
}

/** @type {FieldReader} */
const ingress = (object) => ({
  Address: addresses(object.status),
  Routes: stack(
    ingressRoutes(object).map(({ source, target }) => [
      source,
      target && [
        ' → ',
        coreLink('Service', target.name, object.metadata.namespace),
        ` port ${target.port?.name ?? target.port?.number}`,
      ],
    ]),
  ),
});

/** @type {FieldReader} */
function gatewayRoute({ metadata, spec }) {
  const backends = (spec?.rules ?? []).flatMap(({ backendRefs = [] }) => backendRefs);
  return {
    Backends: stack(
      backends.map(({ kind = 'Service', name, namespace }) => coreLink(kind, name, namespace ?? metadata.namespace)),
    ),
  };
}

/** @type {FieldReader} */
const node = ({ spec, status: { allocatable = {}, nodeInfo = {}, addresses: own = [] } = {} }) => ({
  Scheduling: spec?.unschedulable ? span('busy', 'Cordoned') : 'Enabled',
  Addresses: own.map(({ address }) => address).join(', '),
  Allocatable: `${allocatable.cpu ?? 0} CPU, ${bytes(parseQuantity(allocatable.memory))}, ${allocatable.pods ?? 0} pods`,
  Taints: stack((spec?.taints ?? []).map(({ key, value, effect }) => `${key}${value ? `=${value}` : ''}:${effect}`)),
  Version: nodeInfo.kubeletVersion,
  System: [nodeInfo.osImage, nodeInfo.kernelVersion, nodeInfo.architecture].filter(Boolean).join(', '),
});

/** @type {FieldReader} */
const event = (object) => ({
  Object: object.involvedObject && referenceLink(object.involvedObject),
  Reason: span(object.type === 'Warning' ? 'bad' : '', object.reason),
  Message: object.message,
  'Last seen': `${age(lastSeen(object))} ago (${count(occurrences(object), 'time')})`,
});

/** Shows the plain values at the top of the spec and the status, for kinds without a reader. @type {FieldReader} */
function scalars({ spec, status, type }) {
  const entries = [{ type }, spec ?? {}, status ?? {}].flatMap((part) => Object.entries(part));
  const plain = entries.filter(([, value]) => value !== undefined && typeof value !== 'object');
  return Object.fromEntries(plain.map(([name, value]) => [name, String(value)]));
}

/** @type {Record<string, FieldReader>} */
const READERS = {
  [PODS.id]: pod,
  [DEPLOYMENTS.id]: workload,
  [STATEFUL_SETS.id]: workload,
  [DAEMON_SETS.id]: workload,
  [JOBS.id]: workload,
  [SERVICES.id]: service,
  [INGRESSES.id]: ingress,
  [NODES.id]: node,
  [EVENTS.id]: event,
  [PLUGINS.id]: pluginFields,
  [CLAIMS.id]: (object) => ({ ...scalars(object), Volume: coreLink('PersistentVolume', object.spec?.volumeName) }),
  persistentvolumes: (object) => ({
    ...scalars(object),
    PVC: object.spec?.claimRef && referenceLink(object.spec.claimRef),
  }),
  namespaces: (object) => ({
    ...scalars(object),
    Content: listLink('overview', 'Overview', { namespace: object.metadata.name }),
  }),
  [REPLICA_SETS.id]: workload,
  [CRON_JOBS.id]: (object) => ({ ...workload(object), ...scalars(object) }),
  'httproutes.gateway.networking.k8s.io': gatewayRoute,
  'grpcroutes.gateway.networking.k8s.io': gatewayRoute,
  'horizontalpodautoscalers.autoscaling': (object) => ({
    Target: object.spec?.scaleTargetRef && referenceLink(object.spec.scaleTargetRef, object.metadata.namespace),
    ...scalars(object),
  }),
  'customresourcedefinitions.apiextensions.k8s.io': (object) => ({
    Objects: listLink(object.metadata.name, object.spec?.names?.plural),
    ...scalars(object),
  }),
};

/** @param {Resource} resource @param {ApiObject} object @returns {Record<string, Child>} */
export function fieldsOf(resource, object) {
  const {
    namespace,
    ownerReferences = [],
    labels,
    annotations,
    creationTimestamp,
    deletionTimestamp,
  } = object.metadata;
  const labelLinks = pairs(labels).map((filter) => listLink(resource.id, filter, { filter }));
  const shortAnnotations = pairs(annotations)
    .filter((text) => !text.startsWith(LAST_APPLIED))
    .map((text) => (text.length > ANNOTATION_MAX ? `${text.slice(0, ANNOTATION_MAX)}…` : text));

  return {
    ...(READERS[resource.id] ?? scalars)(object),
    Namespace: namespace,
    Owner: stack(ownerReferences.map((owner) => referenceLink(owner, namespace))),
    Labels: labelLinks.length > 0 && span('labels', labelLinks),
    Annotations: stack(shortAnnotations),
    Created: creationTimestamp && new Date(creationTimestamp).toLocaleString(),
    Deleted: deletionTimestamp && span('busy', new Date(deletionTimestamp).toLocaleString()),
  };
}

/** @param {string} encoded */
const decodeBase64 = (encoded) =>
  new TextDecoder().decode(Uint8Array.from(atob(encoded), (byte) => byte.charCodeAt(0)));

/**
 * Shows the data of a ConfigMap, or that of a Secret after a click on its key.
 * @param {Resource} resource
 * @param {ApiObject} object
 */
export function dataCard({ id }, { data }) {
  if (!data || (id !== 'configmaps' && id !== 'secrets')) return null;

  const isSecret = id === 'secrets';
  const entries = Object.entries(data).map(([key, value]) =>
    element(
      'details',
      { open: !isSecret },
      element('summary', {}, key),
      element('pre', {}, isSecret ? decodeBase64(value) : value),
    ),
  );
  return card('Data', entries);
}
