// CPU and memory usage, from the metrics API.

import { list } from './api.js';
import { parseQuantity } from './format.js';
import { NODES, NODE_METRICS, POD_METRICS, collectionPath, keyOf } from './resources.js';

/** Interval at which usage is read, in milliseconds. */
export const USAGE_INTERVAL = 10_000;

/** @typedef {{cpu: number, memory: number}} Usage Cores and bytes. */

/** @param {Usage[]} parts @returns {Usage} */
export const totalUsage = (parts) => ({
  cpu: parts.reduce((sum, part) => sum + part.cpu, 0),
  memory: parts.reduce((sum, part) => sum + part.memory, 0),
});

/** @param {Strings} quantities @returns {Usage} */
export const parseUsage = (quantities = {}) => ({
  cpu: parseQuantity(quantities.cpu),
  memory: parseQuantity(quantities.memory),
});

/** Returns the usage in a NodeMetrics or PodMetrics object. @param {ApiObject} metrics */
export const usageOf = (metrics) => totalUsage((metrics.containers ?? [metrics]).map(({ usage }) => parseUsage(usage)));

/**
 * Reads the usage of all nodes, or of the pods in a namespace, by key.
 * @param {Resource} resource
 * @param {string} namespace
 * @param {AbortSignal} signal
 */
export async function readUsage(resource, namespace, signal) {
  const path = collectionPath(resource.id === NODES.id ? NODE_METRICS : POD_METRICS, namespace);
  return new Map((await list(path, {}, signal)).map((metrics) => [keyOf(metrics.metadata), usageOf(metrics)]));
}
