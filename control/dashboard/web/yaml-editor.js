// A text area for YAML with line numbers and highlighting.
//
// The text area is transparent and does all the editing. Behind it, the lines on the screen are drawn in color.

import { element, fill, span } from './dom.js';

/** Height of a line in pixels, as in style.css. */
const LINE_HEIGHT = 18;
/** Maximum length of a line that is highlighted, in characters. */
const HIGHLIGHTED_LENGTH_MAX = 2000;
/** The tokens of a line, each in a group with the name of its CSS class. Other text is matched word by word. */
const TOKEN = new RegExp(
  [
    /(?<comment>(?<!\S)#.*|^(?:---|\.\.\.)(?!\S))/,
    /(?<key>(?<=^[\s-]*|[{,]\s*)(?:"(?:[^"\\]|\\.)*"|'[^']*'|[^\s"'#{}[\],-][^\s{}[\],]*)(?=:(?!\S)))/,
    /(?<string>(?<=^[\s-]*|[:[{,]\s*)(?:"(?:[^"\\]|\\.)*"|'(?:[^']|'')*'))/,
    /(?<literal>(?<=^[\s-]*|:\s+|[[,]\s*)(?:-?\d+(?:\.\d+)?|true|false|null)(?=\s*(?:$|[,\]}])|\s+#))/,
    /[^\s{}[\],]+|\s+|[^]/,
  ]
    .map(({ source }) => source)
    .join('|'),
  'g',
);
/** The end of a line after which a block of text begins. */
const BLOCK_START = /(?:^|[:-] )[|>][\d+-]{0,2}\s*(?:#.*)?$/;

/** Returns for each line whether it belongs to a block of text, in which nothing is syntax. @param {string[]} lines */
function findBlocks(lines) {
  let blockIndent = Infinity;
  return lines.map((line) => {
    const indent = line.search(/\S/);
    if (indent < 0 || indent > blockIndent) return true;

    // In a list item, the block is indented further than its key, or than the dash if it has no key.
    const isStart = line.length <= HIGHLIGHTED_LENGTH_MAX && line[indent] !== '#' && BLOCK_START.test(line);
    blockIndent = !isStart ? Infinity : line.includes(': ') ? line.search(/[^\s-]/) : indent;
    return false;
  });
}

/** @param {string} line @param {boolean} isInBlock @returns {Child} */
function highlight(line, isInBlock) {
  if (isInBlock) return span('string', line);
  if (line.length > HIGHLIGHTED_LENGTH_MAX) return line;

  return [...line.matchAll(TOKEN)].map(({ 0: text, groups = {} }) => {
    const kind = Object.keys(groups).find((name) => groups[name]);
    return kind ? span(kind, text) : text;
  });
}

export class YamlEditor {
  input = element('textarea', { spellcheck: false, autocapitalize: 'off', wrap: 'off', ariaLabel: 'YAML' });
  #numbers = element('pre');
  #code = element('pre', { ariaHidden: 'true' });
  element = element(
    'div',
    { className: 'editor' },
    element('div', { className: 'numbers', ariaHidden: 'true' }, this.#numbers),
    element('div', { className: 'code' }, this.#code, this.input),
  );
  #lines = [''];
  #isInBlock = [false];

  constructor() {
    this.input.addEventListener('input', () => this.#read());
    this.input.addEventListener('scroll', () => this.#draw(), { passive: true });
    new ResizeObserver(() => this.#draw()).observe(this.input);
  }

  get value() {
    return this.input.value;
  }

  set value(yaml) {
    this.input.value = yaml;
    this.#read();
  }

  #read() {
    this.#lines = this.input.value.split('\n');
    this.#isInBlock = findBlocks(this.#lines);
    this.element.style.setProperty('--digits', String(String(this.#lines.length).length));
    this.#draw();
  }

  #draw() {
    const { scrollTop, scrollLeft, clientHeight } = this.input;
    // The first line may be in the padding, and the last one cut off.
    const first = Math.max(0, Math.floor(scrollTop / LINE_HEIGHT) - 1);
    const visible = this.#lines.slice(first, first + Math.ceil(clientHeight / LINE_HEIGHT) + 2);

    fill(this.#numbers, visible.map((_, index) => first + index + 1).join('\n'));
    fill(
      this.#code,
      visible.map((line, index) => [highlight(line, this.#isInBlock[first + index]), '\n']),
    );

    const top = first * LINE_HEIGHT - scrollTop;
    this.#numbers.style.translate = `0 ${top}px`;
    this.#code.style.translate = `${-scrollLeft}px ${top}px`;
  }
}
