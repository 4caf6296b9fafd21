// A line-by-line diff.

import { element } from './dom.js';

/** Maximum size of the comparison table. Beyond it, the changed region is shown as removed and added. */
const CELLS_MAX = 16_000_000;
/** Number of unchanged lines that are shown around a change. */
const CONTEXT = 4;

/** @typedef {{mark: ' ' | '+' | '-', text: string}} Line */

/** @param {Line['mark']} mark @param {string[]} texts @returns {Line[]} */
const marked = (mark, texts) => texts.map((text) => ({ mark, text }));

/**
 * Aligns two lists of lines along their longest common subsequence.
 * @param {string[]} before
 * @param {string[]} after
 */
function align(before, after) {
  const width = after.length + 1;
  if ((before.length + 1) * width > CELLS_MAX) return [...marked('-', before), ...marked('+', after)];

  // The length of the longest common subsequence for each pair of suffixes.
  const common = new Uint16Array((before.length + 1) * width);
  for (let i = before.length - 1; i >= 0; i -= 1) {
    for (let j = after.length - 1; j >= 0; j -= 1) {
      const at = i * width + j;
      common[at] = before[i] === after[j] ? common[at + width + 1] + 1 : Math.max(common[at + width], common[at + 1]);
    }
  }

  /** @type {Line[]} */
  const lines = [];
  let [i, j] = [0, 0];
  while (i < before.length && j < after.length) {
    const mark = before[i] === after[j] ? ' ' : common[(i + 1) * width + j] >= common[i * width + j + 1] ? '-' : '+';
    lines.push({ mark, text: mark === '+' ? after[j] : before[i] });
    if (mark !== '+') i += 1;
    if (mark !== '-') j += 1;
  }
  return [...lines, ...marked('-', before.slice(i)), ...marked('+', after.slice(j))];
}

/**
 * Shows the changed lines of two texts with their context.
 * @param {string} before
 * @param {string} after
 */
export function diff(before, after) {
  const lines = align(before.split('\n'), after.split('\n'));
  const isShown = lines.map((_, at) =>
    lines.slice(Math.max(0, at - CONTEXT), at + CONTEXT + 1).some(({ mark }) => mark !== ' '),
  );

  const drawn = lines.map(({ mark, text }, at) => {
    if (!isShown[at]) return isShown[at - 1] && element('div', { className: 'faint' }, '  …');
    return element('div', { className: { '+': 'added', '-': 'removed', ' ': '' }[mark] }, `${mark} ${text}`);
  });
  return element('pre', {}, drawn);
}
