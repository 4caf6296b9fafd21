// A scrolling log with colors and search.

import { PLAIN, parseLine, styled } from './ansi.js';
import { element, fill, oncePerFrame } from './dom.js';

/** Maximum number of lines on the page. */
const LINES_MAX = 5000;
/** Maximum number of characters of a line that are shown. */
const LINE_LENGTH_MAX = 16_384;
/** Distance from the end within which the view follows new lines, in pixels. */
const FOLLOW_DISTANCE = 40;

/** @typedef {ReturnType<typeof parseLine>} Line */

export class LogView {
  element = element('pre', { className: 'log', tabIndex: 0, ariaLabel: 'Log' });
  search = element('input', {
    type: 'search',
    placeholder: 'Search',
    ariaLabel: 'Search',
    oninput: () => this.#drawAll(),
  });
  /** @type {Line[]} */
  #lines = [];
  /** Number of lines at the end of `#lines` that are not drawn yet. */
  #pending = 0;
  #drawSoon = oncePerFrame(() => this.#drawPending());

  clear() {
    this.#lines = [];
    this.#drawAll();
  }

  /** @param {string} text */
  add(text) {
    const style = this.#lines.at(-1)?.at(-1)?.style ?? PLAIN;
    this.#lines.push(parseLine(text.slice(0, LINE_LENGTH_MAX), style));
    if (this.#lines.length > LINES_MAX) this.#lines.shift();

    this.#pending = Math.min(this.#pending + 1, this.#lines.length);
    this.#drawSoon();
  }

  #drawAll() {
    fill(this.element);
    this.#pending = this.#lines.length;
    this.#drawPending();
  }

  #drawPending() {
    const log = this.element;
    const isFollowing = log.scrollTop + log.clientHeight > log.scrollHeight - FOLLOW_DISTANCE;
    const query = this.search.value;
    const pattern = query ? new RegExp(`(${query.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&')})`, 'i') : undefined;

    for (const line of this.#lines.slice(this.#lines.length - this.#pending)) {
      if (pattern && !pattern.test(line.map(({ text }) => text).join(''))) continue;
      log.append(
        element(
          'div',
          {},
          line.map(({ text, style }) => styled(style, highlight(text, pattern))),
        ),
      );
    }
    this.#pending = 0;

    while (log.childElementCount > LINES_MAX) log.firstElementChild?.remove();
    if (isFollowing) log.scrollTop = log.scrollHeight;
  }
}

/** @param {string} text @param {RegExp} [pattern] A pattern that is one group. */
const highlight = (text, pattern) =>
  pattern ? text.split(pattern).map((part, index) => (index % 2 === 1 ? element('mark', {}, part) : part)) : text;
