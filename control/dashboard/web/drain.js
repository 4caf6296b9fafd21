// Cordoning and draining a node. Pods are evicted, so PodDisruptionBudgets apply.

import { hasStatus, list, patch, post } from './api.js';
import { messageOf } from './dom.js';
import { count } from './format.js';
import { sleep } from './poll.js';
import { NODES, PODS, collectionPath, keyOf, objectPath } from './resources.js';

/** Pause between two rounds of evictions, in milliseconds. */
const RETRY_DELAY = 1000;
/** Maximum duration of a drain, in milliseconds. */
const DURATION_MAX = 10 * 60_000;
/** Maximum number of pods that the confirmation names. */
const NAMES_MAX = 10;

/** @param {Metadata} node @param {boolean} unschedulable */
export async function setCordoned(node, unschedulable) {
  await patch(objectPath(NODES, node), { spec: { unschedulable } });
  return unschedulable ? 'The node gets no new pods.' : 'The node gets new pods again.';
}

/** @param {ApiObject} pod */
const controllerOf = ({ metadata }) => metadata.ownerReferences?.find(({ controller }) => controller);

/**
 * Lists the pods of a node, except those that would come back at once.
 * @param {Metadata} node
 * @param {AbortSignal} signal
 */
async function evictablePods({ name }, signal) {
  const pods = await list(collectionPath(PODS), { fieldSelector: `spec.nodeName=${name}` }, signal);
  return pods.filter(
    (pod) => controllerOf(pod)?.kind !== 'DaemonSet' && !pod.metadata.annotations?.['kubernetes.io/config.mirror'],
  );
}

/**
 * Returns the question before a drain, with the losses for which kubectl demands a flag.
 * @param {Metadata} node
 * @param {ApiObject[]} pods
 */
function confirmation(node, pods) {
  /** @param {string} loss @param {ApiObject[]} affected */
  const warning = (loss, affected) => {
    const names = affected.slice(0, NAMES_MAX).map(({ metadata }) => keyOf(metadata));
    return affected.length > 0 ? [`${loss} (${affected.length}): ${names.join(', ')}`] : [];
  };
  return [
    `Cordon ${node.name} and evict ${count(pods.length, 'pod')}? Pods of DaemonSets stay.`,
    ...warning(
      'Pods without a controller, which will not be replaced',
      pods.filter((pod) => !controllerOf(pod)),
    ),
    ...warning(
      'Pods that lose their emptyDir data',
      pods.filter(({ spec }) => spec?.volumes?.some((one) => one.emptyDir)),
    ),
  ].join('\n\n');
}

/**
 * Requests an eviction. Returns the reason if it has to be repeated later.
 * @param {Metadata} pod
 * @param {AbortSignal} signal
 */
async function evict({ name, namespace, uid }, signal) {
  const eviction = {
    apiVersion: 'policy/v1',
    kind: 'Eviction',
    metadata: { name, namespace },
    deleteOptions: { preconditions: { uid } },
  };
  try {
    await post(`${objectPath(PODS, { name, namespace })}/eviction`, eviction, signal);
  } catch (error) {
    if (hasStatus(error, 429)) return `${namespace}/${name}: ${messageOf(error)}`;
    // These mean that the pod is gone or was replaced.
    if (!hasStatus(error, 404, 409)) throw error;
  }
  return '';
}

/**
 * Drains a node after a confirmation.
 * @param {Metadata} node
 * @param {AbortSignal} signal
 * @param {(progress: string) => void} onProgress
 */
export async function drain(node, signal, onProgress) {
  const confirmed = await evictablePods(node, signal);
  if (!confirm(confirmation(node, confirmed))) return '';
  await setCordoned(node, true);

  // Only these pods are evicted: later ones tolerate the cordon, and would be replaced here forever.
  const uids = new Set((await evictablePods(node, signal)).map(({ metadata }) => metadata.uid));
  const deadline = Date.now() + DURATION_MAX;
  while (Date.now() < deadline) {
    const remaining = (await evictablePods(node, signal)).filter(({ metadata }) => uids.has(metadata.uid));
    if (remaining.length === 0) return 'The node is drained.';

    let refusal = '';
    for (const { metadata } of remaining.filter((pod) => !pod.metadata.deletionTimestamp)) {
      refusal = (await evict(metadata, signal)) || refusal;
    }
    onProgress(`Waiting for ${count(remaining.length, 'pod')}. Keep this tab open. ${refusal}`);
    await sleep(RETRY_DELAY);
  }
  throw new Error('The drain timed out. The node stays cordoned.');
}
