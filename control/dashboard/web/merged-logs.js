// The Logs tab of workloads. A stream for each container would use up the browser's six connections, so it polls.

import { hasStatus, list, request } from './api.js';
import { containersOf } from './containers.js';
import { element, fill, messageOf, outcome, select, toolbar } from './dom.js';
import { count } from './format.js';
import { containerStatuses } from './health.js';
import { LogView } from './log-view.js';
import { REFRESH_INTERVAL, inTurns, poll, withTimeout } from './poll.js';
import { PODS, collectionPath, objectPath } from './resources.js';
import { formatSelector } from './selector.js';

/** Maximum number of pods among which the containers are chosen. */
const PODS_MAX = 200;
/** Maximum number of containers whose logs are merged. */
const SOURCES_MAX = 20;
/** Number of past lines of each container that the tab starts with. */
const TAIL_LINES = 200;
/** Maximum number of lines of each container in one refresh. */
const NEW_LINES_MAX = 1000;
/** Maximum size of one response, in bytes. */
const BYTES_MAX = 2 ** 21;
/** ANSI colors that tell the containers apart. Red is left to the logs themselves. */
const COLORS = [36, 32, 33, 35, 34];
const ALL = 'All containers';

/** @typedef {{time: string, text: string}} Entry `time` has nine decimals, so that times compare as strings. */

/** @param {string} line @returns {Entry[]} */
function parseEntry(line) {
  const [stamp, seconds, decimals = ''] = /^([\d-]+T[\d:]+)(?:\.(\d+))?Z ?/.exec(line) ?? [];
  return stamp ? [{ time: `${seconds}.${decimals.padEnd(9, '0')}Z`, text: line.slice(stamp.length) }] : [];
}

/** The log of one container, and the position up to which it has been read. */
class Source {
  #time = '';

  /** @param {Metadata} pod @param {string} container @param {number} color */
  constructor(pod, container, color) {
    this.path = `${objectPath(PODS, pod)}/log`;
    this.container = container;
    this.name = `${pod.name}/${container}`;
    this.color = color;
  }

  /** Returns the entries since the last call, each with the name of its container. @param {AbortSignal} signal */
  async read(signal) {
    const since = this.#time;
    const query = new URLSearchParams({
      container: this.container,
      timestamps: 'true',
      limitBytes: String(BYTES_MAX),
      tailLines: String(since ? NEW_LINES_MAX : TAIL_LINES),
    });
    if (since) query.set('sinceTime', since.replace(/\.\d+/, ''));
    const log = await (await request(`${this.path}?${query}`, { signal: withTimeout(signal) })).text();

    // The API takes whole seconds, so the response repeats lines.
    const entries = log
      .split('\n')
      .flatMap(parseEntry)
      .filter(({ time }) => time > since);
    this.#time = entries.at(-1)?.time ?? since;
    if (entries.length >= NEW_LINES_MAX) {
      entries.unshift({ time: entries[0].time, text: '… Lines were skipped. The log of the pod has all of them.' });
    }
    return entries.map(({ time, text }) => ({ time, text: `\x1b[0;${this.color}m${this.name}\x1b[0m ${text}` }));
  }
}

/** The logs of the pods that a workload selects, including those that start later. */
class MergedLog {
  /** @type {Map<string, Source>} */
  #sources = new Map();
  #colorsUsed = 0;

  /** @param {ApiObject} workload @param {string} container A name, or `ALL`. @param {AbortSignal} signal */
  constructor({ metadata, spec }, container, signal) {
    this.path = collectionPath(PODS, metadata.namespace);
    this.query = { labelSelector: formatSelector(spec?.selector), limit: String(PODS_MAX) };
    this.container = container;
    this.signal = signal;
  }

  /** Chooses the containers of the newest pods, and returns whether others were left out. */
  async #chooseSources() {
    const pods = await list(this.path, this.query, withTimeout(this.signal));
    pods.sort((a, b) => (b.metadata.creationTimestamp ?? '').localeCompare(a.metadata.creationTimestamp ?? ''));
    const started = pods.flatMap((pod) =>
      containerStatuses(pod)
        .filter(({ name }) => this.container === ALL || name === this.container)
        .filter(({ state, lastState }) => state?.running || state?.terminated || lastState?.terminated)
        .map(({ name }) => ({ key: `${pod.metadata.uid}/${name}`, pod: pod.metadata, name })),
    );

    const nextColor = () => COLORS[this.#colorsUsed++ % COLORS.length];
    this.#sources = new Map(
      started
        .slice(0, SOURCES_MAX)
        .map(({ key, pod, name }) => [key, this.#sources.get(key) ?? new Source(pod, name, nextColor())]),
    );
    return started.length > SOURCES_MAX || pods.length >= PODS_MAX;
  }

  /** Returns the new entries in the order of their times, a description of their sources, and the first error. */
  async read() {
    const isPartial = await this.#chooseSources();

    let failure = '';
    const logs = await inTurns([...this.#sources.values()], (source) =>
      source.read(this.signal).catch((error) => {
        // The pod is gone, or its container is between two runs.
        if (!hasStatus(error, 400, 404)) failure ||= `${source.name}: ${messageOf(error)}`;
        return [];
      }),
    );

    const entries = logs.flat().sort((a, b) => Number(a.time > b.time) - Number(a.time < b.time));
    const { size } = this.#sources;
    const summary = `Following ${count(size, 'container')}.${isPartial ? ' The others are left out.' : ''}`;
    return { entries, failure, summary: size > 0 ? summary : 'No container has started.' };
  }
}

/** @param {TabContext} context */
export function showMergedLogs({ object, panel, signal }) {
  const container = select('Container', [ALL, ...containersOf(object.spec?.template?.spec).map(({ name }) => name)]);
  const timestamps = element('input', { type: 'checkbox' });
  const view = new LogView();
  const output = outcome();
  let following = new AbortController();

  const follow = () => {
    following.abort();
    following = new AbortController();
    const current = AbortSignal.any([signal, following.signal]);
    const log = new MergedLog(object, container.value, current);
    view.clear();

    poll(current, REFRESH_INTERVAL, async () => {
      const { entries, failure, summary } = await log
        .read()
        .catch((error) => ({ entries: [], failure: messageOf(error), summary: '' }));
      if (current.aborted) return;
      entries.forEach(({ time, text }) => view.add(timestamps.checked ? `\x1b[0m${time} ${text}` : text));
      Object.assign(output, { className: failure ? 'bad' : 'faint', value: failure || summary });
    });
  };

  [container, timestamps].forEach((control) => control.addEventListener('change', follow));
  fill(panel, toolbar(container, element('label', {}, timestamps, 'Timestamps'), view.search, output), view.element);
  follow();
}
