// Line charts of recent samples. The cluster stores no history, so the page collects its own.

import { card, element, span } from './dom.js';
import { duration } from './format.js';

/** Maximum age of a sample, in milliseconds. */
const HISTORY_MAX = 30 * 60_000;
/** Longest time between two samples that a line connects, in milliseconds. */
const GAP_MAX = 45_000;
/** Maximum number of histories in the tab's storage. */
const HISTORIES_MAX = 20;
/** Width and height of a chart's coordinate system. */
const SIZE = 100;

/** @typedef {{label: string, color: string, index: number}} Series `index` is the position of its value in a sample. */

/**
 * Adds the current values to a history, which survives a reload, and returns it.
 * @param {string} key
 * @param {number[]} values
 */
export function record(key, values) {
  /** @type {Map<string, Sample[]>} */
  const histories = new Map(JSON.parse(sessionStorage.getItem('histories') ?? '[]'));
  const now = Date.now();
  const samples = [...(histories.get(key) ?? []).filter(([time]) => now - time < HISTORY_MAX), [now, ...values]];

  // Deleting first moves the key to the end, so that the least recently used histories are dropped.
  histories.delete(key);
  histories.set(key, samples);
  sessionStorage.setItem('histories', JSON.stringify([...histories].slice(-HISTORIES_MAX)));
  return samples;
}

/** @param {string} name @param {Strings} attributes @param {Element[]} children */
function svg(name, attributes, ...children) {
  const created = document.createElementNS('http://www.w3.org/2000/svg', name);
  Object.entries(attributes).forEach(([key, value]) => created.setAttribute(key, value));
  created.append(...children);
  return created;
}

/**
 * Creates a card with a chart, and the latest value of each series.
 * @param {string} title
 * @param {Sample[]} samples
 * @param {Series[]} series
 * @param {(value: number) => string} format
 * @param {number} capacity The top of the chart, or 0 for one that follows the values.
 */
export function chart(title, samples, series, format, capacity = 0) {
  const latest = samples.at(-1) ?? [Date.now()];
  const timeSpan = latest[0] - (samples[0] ?? latest)[0];
  const values = samples.flatMap((sample) => series.map(({ index }) => sample[index])).filter(Number.isFinite);
  const top = capacity || Math.max(0, ...values) * 1.25;

  const lines = series.map(({ color, index }) => {
    const points = samples.filter((sample) => Number.isFinite(sample[index]));
    const steps = points.map((sample, at) => {
      const isConnected = at > 0 && sample[0] - points[at - 1][0] <= GAP_MAX;
      const y = 1 - Math.min(1, sample[index] / (top || 1));
      // Until there is a history, the chart shows the current level.
      if (timeSpan === 0) return `M0,${y * SIZE}H${SIZE}`;

      const x = 1 - (latest[0] - sample[0]) / timeSpan;
      // The empty step `h0` draws a lone point as a dot.
      return `${isConnected ? 'L' : 'M'}${x * SIZE},${y * SIZE}h0`;
    });
    return svg('path', { class: color, d: steps.join('') });
  });

  /** @param {number} value */
  const describe = (value) => {
    if (!capacity) return format(value);
    // A measurement over a short time can exceed the capacity slightly.
    const used = Math.min(value, capacity);
    return `${format(used)} of ${format(capacity)} (${Math.round((100 * used) / capacity)}%)`;
  };
  const legend = series.map(({ label, color, index }) =>
    span(color, `${label} ${Number.isFinite(latest[index]) ? describe(latest[index]) : '–'}`),
  );
  const viewBox = `0 0 ${SIZE} ${SIZE}`;
  const drawn = card(
    [title, legend],
    element('div', { className: 'axis' }, format(top)),
    svg('svg', { viewBox, preserveAspectRatio: 'none', role: 'img', 'aria-label': `${title} over time` }, ...lines),
    element(
      'div',
      { className: 'axis' },
      span('', timeSpan > 0 && `${duration(timeSpan / 1000)} ago`),
      span('', 'now'),
    ),
  );
  drawn.classList.add('chart');
  return drawn;
}
