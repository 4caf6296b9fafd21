// Charts of CPU and memory usage.

import { chart, record } from './chart.js';
import { element } from './dom.js';
import { bytes, cpu } from './format.js';

/**
 * Records the current usage in a history, and draws it.
 * @param {string} key
 * @param {import('./usage.js').Usage} usage
 * @param {import('./usage.js').Usage} [capacity] The amounts that the usage is drawn against.
 */
export function usageCharts(key, usage, capacity) {
  const samples = record(key, [usage.cpu, usage.memory]);
  return element(
    'div',
    { className: 'grid' },
    chart('CPU', samples, [{ label: '', color: 'accent', index: 1 }], cpu, capacity?.cpu),
    chart('Memory', samples, [{ label: '', color: 'accent', index: 2 }], bytes, capacity?.memory),
  );
}
