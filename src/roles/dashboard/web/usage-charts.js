// Charts of CPU and memory usage.

import { chart, record } from './chart.js';
import { element } from './dom.js';
import { bytes, cpu } from './format.js';

/**
 * Records the current usage in a history, and draws it.
 * @param {string} key
 * @param {import('./usage.js').Usage} usage
 */
export function usageCharts(key, usage) {
  const samples = record(key, [usage.cpu, usage.memory]);
  return element(
    'div',
    { className: 'grid' },
    chart('CPU', samples, [{ label: '', color: 'accent', index: 1 }], cpu),
    chart('Memory', samples, [{ label: '', color: 'accent', index: 2 }], bytes),
  );
}
