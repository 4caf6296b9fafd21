// The list of a resource's objects. Only the rows on the screen exist as elements.

import { columnsOf, sortRows } from './columns.js';
import { byId, element, errorNote, fill, note, oncePerFrame, update } from './dom.js';
import { count } from './format.js';
import { health } from './health.js';
import { poll } from './poll.js';
import { COMMON, EVENTS, NODES, PODS, keyOf, titleOf } from './resources.js';
import { currentRoute, navigate } from './route.js';
import { Rows } from './rows.js';
import { parseFilter } from './selector.js';
import { USAGE_INTERVAL, readUsage } from './usage.js';

/** Height of a row in pixels, as in style.css. */
const ROW_HEIGHT = 32;
/** Number of rows that are drawn above and below the screen. */
const OVERSCAN = 10;
/** Interval at which ages are drawn again, in milliseconds. */
const AGE_INTERVAL = 1000;
/** Number of rows by whose content the widths of the columns are chosen. */
const WIDTH_SAMPLE = 100;
/** Maximum width that a column claims, in characters. It gets more if there is room. */
const COLUMN_WIDTH_MAX = 30;
/** Columns that show the health of their row. */
const COLORED = ['Status', 'Ready', 'Type', 'Reason'];

const root = byId('list', HTMLElement);
const status = byId('status', HTMLOutputElement);

export class ListView {
  /** The rows that match the filter, in order. @type {Row[]} */
  #shown = [];
  /** @type {import('./columns.js').Column[]} */
  #columns = [];
  /** @type {Map<string, import('./usage.js').Usage>} */
  #usage = new Map();
  #isStale = true;
  #selectedKey = '';
  #head = element('div', { className: 'row head', role: 'row' });
  #body = element('div', { className: 'rows', role: 'rowgroup' });
  #message = element('div', { className: 'message' });
  #redraw = oncePerFrame(() => this.#draw());

  /**
   * Shows the list until the signal is aborted.
   * @param {Resource} resource
   * @param {string} namespace
   * @param {AbortSignal} signal
   */
  constructor(resource, namespace, signal) {
    this.resource = resource;
    this.namespace = resource.namespaced ? namespace : '';
    this.signal = signal;
    this.rows = new Rows(resource, namespace, signal, () => this.#invalidate());

    fill(root, this.#head, this.#message, this.#body);
    root.scrollTo(0, 0);
    root.addEventListener('scroll', this.#redraw, { passive: true, signal });
    addEventListener('resize', this.#redraw, { signal });
    poll(signal, AGE_INTERVAL, async () => this.#redraw());
    if (resource.id === PODS.id || resource.id === NODES.id) this.#followUsage();
  }

  /** Applies the filter, the order and the selection of a route. @param {Route} route */
  showRoute(route) {
    this.#selectedKey = route.object || this.#selectedKey;
    this.#invalidate();
  }

  /** Moves the selection by some rows, and keeps it on the screen. @param {number} step */
  move(step) {
    const current = this.#shown.findIndex((row) => keyOf(row.object.metadata) === this.#selectedKey);
    const index = Math.min(this.#shown.length - 1, Math.max(0, current + step));
    if (index < 0) return;

    this.#selectedKey = keyOf(this.#shown[index].object.metadata);
    const top = index * ROW_HEIGHT;
    root.scrollTop = Math.min(top, Math.max(root.scrollTop, top + 2 * ROW_HEIGHT - root.clientHeight));
    this.#redraw();
  }

  /** @param {string} tab */
  openSelected(tab) {
    if (this.#selectedKey) navigate({ object: this.#selectedKey, tab });
  }

  #invalidate() {
    this.#isStale = true;
    this.#redraw();
  }

  async #followUsage() {
    // The rows come first: with many pods, both responses are large.
    const loaded = new AbortController();
    await poll(AbortSignal.any([this.signal, loaded.signal]), AGE_INTERVAL / 4, async () => {
      if (this.rows.isComplete) loaded.abort();
    });

    await poll(this.signal, USAGE_INTERVAL, async () => {
      // Without metrics, or the permission to read them, the columns stay empty.
      this.#usage = await readUsage(this.resource, this.namespace, this.signal).catch(() => new Map());
      this.#invalidate();
    });
  }

  get #sort() {
    return currentRoute().sort || (this.resource.id === EVENTS.id ? 'Last Seen' : '');
  }

  /** Filters and sorts the rows, and sizes the columns. */
  #arrange() {
    const columns = columnsOf(
      this.resource,
      this.rows.columns,
      this.#usage,
      this.resource.namespaced && !this.namespace,
    );
    const matches = parseFilter(currentRoute().filter);
    const matching = [...this.rows.byKey.values()].filter((row) =>
      matches(row.object.metadata.labels ?? {}, () =>
        [...row.cells, ...columns.map(({ text }) => text(row))].join(' '),
      ),
    );
    this.#columns = columns;
    this.#shown = sortRows(matching, columns, this.#sort);
    this.#isStale = false;

    const sample = this.#shown.slice(0, WIDTH_SAMPLE);
    const widths = columns.map(({ name, text }) => {
      const length = Math.max(name.length + 1, ...sample.map((row) => text(row).length));
      return `minmax(${Math.min(length, COLUMN_WIDTH_MAX) + 1}ch, ${length}fr)`;
    });
    root.style.setProperty('--columns', widths.join(' '));
  }

  #draw() {
    if (this.signal.aborted) return;
    if (this.#isStale) this.#arrange();

    const first = Math.max(0, Math.floor(root.scrollTop / ROW_HEIGHT) - OVERSCAN);
    const visible = this.#shown.slice(first, first + Math.ceil(root.clientHeight / ROW_HEIGHT) + 2 * OVERSCAN);
    this.#body.style.height = `${this.#shown.length * ROW_HEIGHT}px`;
    this.#body.style.paddingTop = `${first * ROW_HEIGHT}px`;
    update(
      this.#head,
      this.#columns.map(({ name }) => this.#heading(name)),
    );
    this.#drawRows(visible);

    const { error, isComplete } = this.rows;
    const isEmpty = isComplete && this.#shown.length === 0;
    update(this.#message, error ? errorNote(error) : isEmpty && note(`No ${titleOf(this.resource)} found.`));
    status.value = `${count(this.#shown.length, 'object')}${isComplete || error ? '' : ' …'}`;
  }

  /**
   * Reuses the elements of rows, because replacing one between the press and release of a button loses the click.
   * @param {Row[]} rows
   */
  #drawRows(rows) {
    while (this.#body.childElementCount > rows.length) this.#body.lastElementChild?.remove();
    while (this.#body.childElementCount < rows.length)
      this.#body.append(element('div', { className: 'row', role: 'row' }));

    rows.forEach((row, index) => {
      const key = keyOf(row.object.metadata);
      const drawn = this.#body.children[index];
      Object.assign(drawn, {
        ariaSelected: String(key === this.#selectedKey),
        onclick: () => navigate({ object: key, tab: '' }),
      });
      update(drawn, this.#cells(row));
    });
  }

  /** @param {Row} row */
  #cells(row) {
    // The statuses of other kinds have their own vocabulary, in which an unknown word is no failure.
    const rowHealth = health(this.rows.columns, row.cells);
    const color = rowHealth !== 'bad' || COMMON.includes(this.resource) ? rowHealth : '';

    return this.#columns.map(({ name, text }) => {
      const className = name === 'Name' ? 'name' : COLORED.includes(name) ? color : '';
      return element('span', { role: 'gridcell', className, title: text(row) }, text(row));
    });
  }

  /** @param {string} name */
  #heading(name) {
    const ariaSort = { [name]: 'ascending', [`-${name}`]: 'descending' }[this.#sort] ?? 'none';
    const onclick = () => navigate({ sort: ariaSort === 'ascending' ? `-${name}` : name }, { replace: true });
    return element('span', { role: 'columnheader', ariaSort }, element('button', { onclick }, name));
  }
}
