// The Wasm tab: the imports, grants, requests and traps of a pod's Wasm containers.

import { hasStatus, json, request } from './api.js';
import { chart, record } from './chart.js';
import { containersOf, statusOf } from './containers.js';
import { card, definitions, element, fill, note, span, stack } from './dom.js';
import { eventsOf } from './events.js';
import { bytes, rounded } from './format.js';
import { sandboxOf } from './health.js';
import { live } from './poll.js';
import { NODES, objectPath } from './resources.js';
import { parseCounters, ratesBetween, requestCount } from './wasm-metrics.js';

/** Interval at which the node's metrics are read, in milliseconds. */
const METRICS_INTERVAL = 5000;
/** Interval at which the imports are read, in milliseconds. */
const IMPORTS_INTERVAL = 10_000;
const ANNOTATION_PREFIX = 'wasm.bireme.dev/';

/** @typedef {import('./wasm-metrics.js').Counters} Counters */

/**
 * Returns the Wasm annotations that apply to a container, by their short names.
 * @param {ApiObject} pod
 * @param {string} container
 */
function grantsOf({ metadata: { annotations = {} } }, container) {
  const own = Object.entries(annotations).flatMap(([key, value]) => {
    const [grant, target = container] = key.slice(ANNOTATION_PREFIX.length).split('.');
    return key.startsWith(ANNOTATION_PREFIX) && target === container ? [[grant, value]] : [];
  });
  return Object.fromEntries(own);
}

/** Returns the path of an endpoint of a pod's node. @param {ApiObject} pod @param {string} endpoint */
const nodePath = ({ spec }, endpoint) => `${objectPath(NODES, { name: spec?.nodeName ?? '' })}/proxy${endpoint}`;

/** Explains the permission that the endpoints of a node need. @param {unknown} error */
function explainForbidden(error) {
  if (hasStatus(error, 403)) return note('This comes from the node, and needs the permission to get nodes/proxy.');
  throw error;
}

/**
 * Lists a container's imports: from the event of its creation, which more users may read, or else from the node.
 * @param {ApiObject} pod
 * @param {string} name
 * @param {ApiObject[]} events
 * @param {AbortSignal} signal
 */
async function importsOf(pod, name, events, signal) {
  const created = new RegExp(`^Created container: ${name}(?:, which imports ([^;]*))?(?:; (.*))?$`);
  const match = events.map(({ message = '' }) => created.exec(message)).find(Boolean);
  if (match) {
    const [, imports = 'None', unimplemented] = match;
    return [stack(imports.split(/, (?![^(]*\))/)), unimplemented && span('bad', unimplemented)];
  }

  const query = new URLSearchParams({ name: statusOf(pod, name)?.imageID ?? '' });
  /** @type {{image: {imports?: string[]}}} */
  const { image } = await json(nodePath(pod, `/images/details?${query}`), { signal });
  return image.imports?.length ? stack(image.imports) : 'None';
}

/** @param {string} container @param {Counters} counters */
function counterCard(container, counters) {
  const { values, outcomes } = counters;
  const byOutcome = Object.entries(outcomes).flatMap(([outcome, number]) =>
    number > 0 ? [`${number} ${outcome}`] : [],
  );
  return card(
    container,
    definitions({
      Requests: [requestCount(counters), byOutcome.length > 0 && ` (${byOutcome.join(', ')})`],
      Traps: span(values.wasm_traps_total > 0 ? 'bad' : '', values.wasm_traps_total),
      Instances: `${values.wasm_instances} running, ${values.wasm_instances_created_total} created`,
      'Guest memory': bytes(values.wasm_guest_memory_bytes),
    }),
  );
}

/** @param {Sample[]} samples */
function requestCharts(samples) {
  const rates = [
    { label: 'all', color: 'accent', index: 1 },
    { label: 'unanswered', color: 'bad', index: 2 },
  ];
  const latencies = [
    { label: 'p50', color: 'accent', index: 3 },
    { label: 'p99', color: 'busy', index: 4 },
  ];
  return element(
    'div',
    { className: 'grid' },
    chart('Requests', samples, rates, (value) => `${rounded(value)}/s`),
    chart('Latency', samples, latencies, (seconds) => `${rounded(seconds * 1000)} ms`),
  );
}

/**
 * Creates an element that follows the metrics of a pod's Wasm containers.
 * @param {ApiObject} pod
 * @param {AbortSignal} signal
 */
function liveMetrics(pod, signal) {
  const path = nodePath(pod, '/metrics/cadvisor');
  let previous = { time: 0, containers: parseCounters('', pod.metadata) };

  const render = async () => {
    const containers = parseCounters(await (await request(path, { signal })).text(), pod.metadata);
    const earlier = previous;
    previous = { time: performance.now(), containers };
    if (containers.size === 0) return note('There are no metrics, because no Wasm container is running.');

    return [...containers].map(([name, counters]) => {
      const before = earlier.containers.get(name);
      const rates = before ? ratesBetween(before, counters, (previous.time - earlier.time) / 1000) : [];
      return [counterCard(name, counters), requestCharts(record(`wasm/${pod.metadata.uid}/${name}`, rates))];
    });
  };
  return live(signal, () => render().catch(explainForbidden), METRICS_INTERVAL);
}

/** @param {TabContext} context */
export function showWasm({ object: pod, panel, signal }) {
  const containers = containersOf(pod.spec).filter(({ name }) => sandboxOf(statusOf(pod, name)) === 'Wasm');

  const grants = containers.map(({ name }) => {
    const granted = grantsOf(pod, name);
    return card(
      `Grants and settings of ${name}`,
      Object.keys(granted).length > 0 ? definitions(granted) : note('None'),
    );
  });
  const imports = async () => {
    const events = await eventsOf(pod, signal);
    const cards = containers.map(async ({ name }) =>
      card(`Imports of ${name}`, await importsOf(pod, name, events, signal).catch(explainForbidden)),
    );
    return Promise.all(cards);
  };
  fill(panel, liveMetrics(pod, signal), grants, live(signal, imports, IMPORTS_INTERVAL));
}
