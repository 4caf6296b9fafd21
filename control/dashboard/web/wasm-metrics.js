// The request metrics of Wasm containers, from a node's Prometheus endpoint.

/**
 * The counters of one container.
 * @typedef {object} Counters
 * @property {Record<string, number>} values Each metric without further labels, by name.
 * @property {Record<string, number>} outcomes Requests by outcome.
 * @property {[number, number][]} buckets The cumulative latency histogram: upper bounds in seconds, and counts.
 */

/**
 * Returns the counters of a pod's containers, by name.
 * @param {string} exposition
 * @param {Metadata} pod
 */
export function parseCounters(exposition, pod) {
  /** @type {Map<string, Counters>} */
  const containers = new Map();

  for (const [, name, labelText, valueText] of exposition.matchAll(/^(wasm_\w+)\{(.*)\} (\S+)/gm)) {
    if (!labelText.includes(`pod="${pod.name}"`)) continue;
    const labels = Object.fromEntries(
      [...labelText.matchAll(/(\w+)="([^"]*)"/g)].map(([, key, value]) => [key, value]),
    );
    if (labels.namespace !== pod.namespace) continue;

    const counters = containers.get(labels.container) ?? { values: {}, outcomes: {}, buckets: [] };
    containers.set(labels.container, counters);
    if (labels.le) counters.buckets.push([labels.le === '+Inf' ? Infinity : Number(labels.le), Number(valueText)]);
    else if (labels.outcome) counters.outcomes[labels.outcome] = Number(valueText);
    else counters.values[name] = Number(valueText);
  }
  return containers;
}

/** @param {Counters} counters */
export const requestCount = ({ outcomes }) => Object.values(outcomes).reduce((sum, number) => sum + number, 0);

/**
 * Estimates a quantile like Prometheus, by interpolating in its bucket. NaN without observations.
 * @param {Counters['buckets']} buckets
 * @param {number} share
 */
export function quantile(buckets, share) {
  const rank = share * (buckets.at(-1)?.[1] ?? 0);
  if (rank <= 0) return NaN;

  const index = buckets.findIndex(([, total]) => total >= rank);
  const [lower, below] = buckets[index - 1] ?? [0, 0];
  const [upper, total] = buckets[index];
  return upper === Infinity ? lower : lower + ((upper - lower) * (rank - below)) / (total - below);
}

/**
 * Returns the requests and errors per second, and the median and p99 latency, between two readings.
 * @param {Counters} earlier
 * @param {Counters} later
 * @param {number} seconds
 */
export function ratesBetween(earlier, later, seconds) {
  const requests = requestCount(later) - requestCount(earlier);
  // The counters start again with the container.
  if (requests < 0) return [NaN, NaN, NaN, NaN];

  const errors = requests - (later.outcomes.answered - earlier.outcomes.answered);
  /** @type {Counters['buckets']} */
  const buckets = later.buckets.map(([bound, total], index) => [bound, total - (earlier.buckets[index]?.[1] ?? 0)]);
  return [requests / seconds, errors / seconds, quantile(buckets, 0.5), quantile(buckets, 0.99)];
}
