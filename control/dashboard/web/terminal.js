// A terminal in the page: the sequences that shells, editors and `top` use, over `exec` of the API.

import { PLAIN, applyCodes, styled } from './ansi.js';
import { token } from './api.js';
import { element, fill } from './dom.js';

/** Channels of the protocol `v5.channel.k8s.io`. */
const [INPUT, , , STATUS, SIZE] = [0, 1, 2, 3, 4];
/** @type {Strings} */
const KEYS = {
  ArrowUp: '\x1b[A',
  ArrowDown: '\x1b[B',
  ArrowRight: '\x1b[C',
  ArrowLeft: '\x1b[D',
  Home: '\x1b[H',
  End: '\x1b[F',
  PageUp: '\x1b[5~',
  PageDown: '\x1b[6~',
  Delete: '\x1b[3~',
  Insert: '\x1b[2~',
  Enter: '\r',
  Backspace: '\x7f',
  Tab: '\t',
  Escape: '\x1b',
};
/** The command: the best shell that the image has. */
const SHELL = ['sh', '-c', 'TERM=xterm-256color; export TERM; command -v bash >/dev/null && exec bash; exec sh'];

const CURSOR = { inverse: true };

/** @typedef {[string, import('./ansi.js').Style]} Cell */

export class Terminal {
  rows = 24;
  columns = 80;
  x = 0;
  y = 0;
  style = PLAIN;
  saved = [0, 0];
  margins = [0, 0];
  /** An incomplete escape sequence at the end of the last message. */
  rest = '';
  /** @type {Cell[][]} */
  lines = [];
  frame = 0;
  isCursorShown = true;
  hasBegun = false;

  /** @param {string} path @param {string} container */
  constructor(path, container) {
    const query = new URLSearchParams([
      ['container', container],
      ['stdin', '1'],
      ['stdout', '1'],
      ['tty', '1'],
      ...SHELL.map((word) => ['command', word]),
    ]);
    this.url = `${location.origin.replace('http', 'ws')}${path}?${query}`;
    this.element = element('pre', { className: 'screen', tabIndex: 0, role: 'textbox', ariaLabel: 'Terminal' });
    this.element.addEventListener('keydown', (event) => this.press(event));
    this.element.addEventListener('paste', (event) =>
      this.send(event.clipboardData?.getData('text').replaceAll('\n', '\r') ?? ''),
    );
    this.resizes = new ResizeObserver(() => this.fit());
  }

  open() {
    this.socket = new WebSocket(this.url, ['v5.channel.k8s.io', 'v4.channel.k8s.io', token.protocol()]);
    this.socket.binaryType = 'arraybuffer';
    this.reset();
    this.fit();
    this.resizes.observe(this.element);
    const decoder = new TextDecoder();
    this.socket.onopen = () => {
      this.hasBegun = true;
      this.fit(true);
      this.element.focus();
    };
    this.socket.onmessage = ({ data }) => {
      const bytes = new Uint8Array(data);
      const text = decoder.decode(bytes.subarray(1), { stream: bytes[0] !== STATUS });
      if (bytes[0] === STATUS) this.end(JSON.parse(text));
      else this.write(text);
    };
    const refused = {
      status: 'Failure',
      message: 'cannot start a shell: the container is not running',
    };
    this.socket.onclose = () => this.end(this.hasBegun ? {} : refused);
  }

  /** @param {{status?: string, message?: string}} result */
  end({ status, message }) {
    if (this.hasEnded) return;
    this.hasEnded = true;
    this.write(`\r\n\x1b[0m[${status === 'Failure' ? message : 'the session has ended'}]`);
  }

  close() {
    this.resizes.disconnect();
    this.hasEnded = true;
    this.socket?.close();
  }

  /** @param {number} channel @param {string} text */
  sendOn(channel, text) {
    if (this.socket?.readyState !== WebSocket.OPEN) return;
    const bytes = new TextEncoder().encode(text);
    const message = new Uint8Array(bytes.length + 1);
    message[0] = channel;
    message.set(bytes, 1);
    this.socket.send(message);
  }

  /** @param {string} text */
  send(text) {
    this.sendOn(INPUT, text);
  }

  /** @param {KeyboardEvent} event */
  press(event) {
    const { key, ctrlKey, altKey, metaKey } = event;
    if (metaKey || (ctrlKey && key === 'v')) return;
    let text = KEYS[key] ?? (key.length === 1 ? key : null);
    if (text === null) return;
    if (ctrlKey && /^[a-z@[\\\]^_]$/i.test(key)) text = String.fromCharCode(key.toUpperCase().charCodeAt(0) & 31);
    if (this.hasAppKeys && /^Arrow|^Home|^End/.test(key)) text = text.replace('[', 'O');
    event.preventDefault();
    this.send(altKey ? `\x1b${text}` : text);
  }

  reset() {
    Object.assign(this, {
      rows: 24,
      columns: 80,
      x: 0,
      y: 0,
      style: PLAIN,
      saved: [0, 0],
      rest: '',
      isCursorShown: true,
    });
    this.lines = Array.from({ length: this.rows }, () => []);
    this.margins = [0, this.rows - 1];
  }

  /** Follows the size of the element. */
  fit(isForced = false) {
    const probe = element('span', {}, 'M'.repeat(10));
    this.element.append(probe);
    const { width, height } = probe.getBoundingClientRect();
    probe.remove();
    if (width === 0) return;
    const columns = Math.max(20, Math.floor((this.element.clientWidth - 12) / (width / 10)));
    const rows = Math.max(5, Math.floor((this.element.clientHeight - 12) / height));
    if (!isForced && rows === this.rows && columns === this.columns) return;
    while (this.lines.length > rows) this.lines[this.y < rows ? 'pop' : 'shift']();
    while (this.lines.length < rows) this.lines.push([]);
    Object.assign(this, { rows, columns, margins: [0, rows - 1], y: Math.min(this.y, rows - 1) });
    this.sendOn(SIZE, JSON.stringify({ Width: columns, Height: rows }));
    this.draw();
  }

  /** @param {string} text */
  write(text) {
    let rest = this.rest + text;
    this.rest = '';
    while (rest !== '') {
      if (rest[0] !== '\x1b') {
        const end = rest.indexOf('\x1b');
        for (const character of end < 0 ? rest : rest.slice(0, end)) this.put(character);
        if (end < 0) break;
        rest = rest.slice(end);
      }
      const sequence =
        /^\x1b(?:\[([?>=]?)([\d;:]*)[ !"$']?([@-~])|\][^\x07\x1b]*(?:\x07|\x1b\\)|[()*+#%].|([=>78DEMNOHcZ]))/.exec(
          rest,
        );
      if (!sequence) {
        // The rest of the sequence comes with the next message, unless it is none.
        if (rest.length < 256) this.rest = rest;
        break;
      }
      const [all, mark, numbers, command, single] = sequence;
      if (command) this.control(mark, numbers.split(/[;:]/).map(Number), command);
      if (single) this.escape(single);
      rest = rest.slice(all.length);
    }
    this.draw();
  }

  /** @param {string} character */
  put(character) {
    if (character === '\r') this.x = 0;
    else if (character === '\n' || character === '\v') this.feed();
    else if (character === '\b') this.x = Math.max(0, this.x - 1);
    else if (character === '\t') this.x = Math.min(this.columns - 1, (Math.floor(this.x / 8) + 1) * 8);
    else if (character >= ' ') {
      if (this.x >= this.columns) {
        this.x = 0;
        this.feed();
      }
      const line = this.lines[this.y];
      while (line.length < this.x) line.push([' ', PLAIN]);
      line[this.x] = [character, this.style];
      this.x += 1;
    }
  }

  /** Moves down, and scrolls at the lower margin. */
  feed() {
    if (this.y === this.margins[1]) this.scroll(1);
    else this.y = Math.min(this.rows - 1, this.y + 1);
  }

  /** Scrolls up between the margins, or down if the number is negative. @param {number} count */
  scroll(count, top = this.margins[0]) {
    const bottom = this.margins[1];
    for (let left = Math.min(Math.abs(count), this.rows); left > 0; left -= 1) {
      this.lines.splice(count > 0 ? top : bottom, 1);
      this.lines.splice(count > 0 ? bottom : top, 0, []);
    }
  }

  /** @param {string} command */
  escape(command) {
    if (command === '7') this.saved = [this.x, this.y];
    if (command === '8') [this.x, this.y] = this.saved;
    if (command === 'D' || command === 'E') this.feed();
    if (command === 'E') this.x = 0;
    if (command === 'M') {
      if (this.y === this.margins[0]) this.scroll(-1);
      else this.y = Math.max(0, this.y - 1);
    }
    if (command === 'c') this.reset();
  }

  /**
   * Executes a control sequence.
   * @param {string} mark
   * @param {number[]} numbers
   * @param {string} command
   */
  control(mark, numbers, command) {
    if (mark === '?' && (command === 'h' || command === 'l')) this.switch(numbers, command === 'h');
    else if (mark === '') (this.movements(numbers)[command] ?? this.edits(numbers)[command])?.();
  }

  /** @param {number} value */
  clampRow(value) {
    return Math.min(this.rows - 1, Math.max(0, value));
  }

  /** @param {number} x @param {number} y */
  moveTo(x, y) {
    this.x = Math.min(this.columns - 1, Math.max(0, x));
    this.y = this.clampRow(y);
  }

  /**
   * Returns the commands that move the cursor.
   * @param {number[]} numbers
   * @returns {Record<string, () => void>}
   */
  movements(numbers) {
    const { x, y } = this;
    const count = numbers[0] || 1;
    const toPosition = () => this.moveTo((numbers[1] || 1) - 1, count - 1);
    return {
      A: () => this.moveTo(x, y - count),
      B: () => this.moveTo(x, y + count),
      C: () => this.moveTo(x + count, y),
      D: () => this.moveTo(x - count, y),
      E: () => this.moveTo(0, y + count),
      F: () => this.moveTo(0, y - count),
      G: () => this.moveTo(count - 1, y),
      d: () => this.moveTo(x, count - 1),
      H: toPosition,
      f: toPosition,
    };
  }

  /** Returns the commands that change the screen or its settings. @param {number[]} numbers */
  edits(numbers) {
    const count = numbers[0] || 1;
    const line = this.lines[this.y];
    /** @param {number} length @returns {Cell[]} */
    const blanks = (length) => Array.from({ length }, () => [' ', this.style]);

    /** @type {Record<string, () => void>} */
    const commands = {
      J: () => {
        const [from, to] = [
          [this.y + 1, this.rows],
          [0, this.y],
          [0, this.rows],
        ][Math.min(numbers[0], 2)];
        for (let at = from; at < to; at += 1) this.lines[at] = [];
        if (numbers[0] < 2) commands.K();
      },
      K: () => {
        if (numbers[0] === 0) line.length = Math.min(line.length, this.x);
        else if (numbers[0] === 1) line.splice(0, this.x + 1, ...blanks(this.x + 1));
        else line.length = 0;
      },
      L: () => this.scroll(-count, this.y),
      M: () => this.scroll(count, this.y),
      P: () => line.splice(this.x, count),
      X: () => line.splice(this.x, count, ...blanks(Math.min(count, this.columns - this.x))),
      '@': () => {
        line.splice(this.x, 0, ...blanks(count));
        line.length = Math.min(line.length, this.columns);
      },
      S: () => this.scroll(count),
      T: () => this.scroll(-count),
      m: () => (this.style = applyCodes(this.style, numbers)),
      n: () => numbers[0] === 6 && this.send(`\x1b[${this.y + 1};${this.x + 1}R`),
      c: () => this.send('\x1b[?1;2c'),
      r: () => {
        this.margins = [this.clampRow(count - 1), this.clampRow((numbers[1] || this.rows) - 1)];
        this.x = 0;
        this.y = 0;
      },
      s: () => {
        this.saved = [this.x, this.y];
      },
      u: () => {
        [this.x, this.y] = this.saved;
      },
    };
    return commands;
  }

  /** @param {number[]} numbers @param {boolean} isOn */
  switch(numbers, isOn) {
    if (numbers.includes(1)) this.hasAppKeys = isOn;
    if (numbers.includes(25)) this.isCursorShown = isOn;
    if (numbers.some((number) => [47, 1047, 1049].includes(number))) {
      // The second screen of editors.
      if (isOn) this.first = { lines: this.lines, x: this.x, y: this.y };
      const { lines = [], x = 0, y = 0 } = isOn ? {} : (this.first ?? {});
      Object.assign(this, {
        lines: Array.from({ length: this.rows }, (_, at) => lines[at] ?? []),
        x,
        y: Math.min(y, this.rows - 1),
      });
    }
  }

  draw() {
    cancelAnimationFrame(this.frame);
    this.frame = requestAnimationFrame(() => {
      fill(
        this.element,
        this.lines.map((line, y) => [y > 0 && '\n', this.spans(line, y)]),
      );
    });
  }

  /**
   * The parts of a line with equal style, and the cursor.
   * @param {Cell[]} line
   * @param {number} y
   */
  spans(line, y) {
    const cells = [...line];
    if (this.isCursorShown && y === this.y && !this.hasEnded) {
      while (cells.length <= this.x) cells.push([' ', PLAIN]);
      cells[this.x] = [cells[this.x][0], CURSOR];
    }

    /** @type {Cell[]} */
    const runs = [];
    for (const [character, style] of cells) {
      const last = runs.at(-1);
      if (last?.[1] === style) last[0] += character;
      else runs.push([character, style]);
    }
    return runs.map(([text, style]) => styled(style, text));
  }
}
