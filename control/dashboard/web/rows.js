// The live rows of a resource's table, from a paged list and a watch.

import { hasStatus, readLines, request } from './api.js';
import { messageOf } from './dom.js';
import { sleep, untilVisible } from './poll.js';
import { EVENTS, NODES, PODS, collectionPath, keyOf } from './resources.js';

const TABLE = 'application/json;as=Table;v=v1;g=meta.k8s.io';
/** Size of the first page, which fills the screen quickly. */
const FIRST_PAGE = 100;
/** Size of each further page. */
const PAGE = 2000;
/** Pause before a failed list or watch is repeated, in milliseconds. */
const RETRY_DELAY = 2000;
/** Interval at which a resource without watches is listed again, in milliseconds. */
const RELIST_INTERVAL = 10_000;
/** Resources whose rows need more than the metadata of their objects. */
const WITH_OBJECTS = [PODS.id, NODES.id, EVENTS.id];

/** @typedef {{columnDefinitions?: ColumnDefinition[], rows?: Row[], metadata: Strings}} Table */

export class Rows {
  /** @type {Map<string, Row>} */
  byKey = new Map();
  /** @type {ColumnDefinition[]} */
  columns = [];
  error = '';
  isComplete = false;

  /**
   * Follows the objects until the signal is aborted.
   * @param {Resource} resource
   * @param {string} namespace
   * @param {AbortSignal} signal
   * @param {() => void} onChange
   */
  constructor(resource, namespace, signal, onChange) {
    this.resource = resource;
    this.path = collectionPath(resource, namespace);
    this.signal = signal;
    this.onChange = onChange;
    this.#follow();
  }

  async #follow() {
    while (!this.signal.aborted) {
      try {
        const resourceVersion = await this.#list();
        await (this.resource.canWatch ? this.#watch(resourceVersion) : sleep(RELIST_INTERVAL));
      } catch (error) {
        if (this.signal.aborted) return;
        this.error = messageOf(error);
        this.onChange();
        if (hasStatus(error, 401)) return;
        await sleep(RETRY_DELAY);
      }
      await untilVisible();
    }
  }

  /** @param {Strings} parameters @param {AbortSignal} signal */
  #request(parameters, signal) {
    const includeObject = WITH_OBJECTS.includes(this.resource.id) ? 'Object' : 'Metadata';
    const query = new URLSearchParams({ ...parameters, includeObject });
    return request(`${this.path}?${query}`, { headers: { accept: TABLE }, signal });
  }

  /** Reads all rows, and returns their resource version. */
  async #list() {
    /** @type {Map<string, Row>} */
    const rows = new Map();
    /** @type {Strings} */
    let parameters = { limit: String(FIRST_PAGE) };

    for (;;) {
      /** @type {Table} */
      const table = await (await this.#request(parameters, this.signal)).json();
      this.columns = table.columnDefinitions ?? this.columns;
      table.rows?.forEach((row) => store(rows, row));

      // A repeated list replaces the old rows only when it is complete, so that the page does not jump.
      const next = table.metadata.continue;
      if (!next || !this.isComplete) this.byKey = rows;
      if (!next) Object.assign(this, { isComplete: true, error: '' });
      this.onChange();

      if (!next) return table.metadata.resourceVersion;
      parameters = { limit: String(PAGE), continue: next };
    }
  }

  /**
   * Applies changes until the tab is hidden: all tabs share the browser's few connections.
   * @param {string} resourceVersion
   */
  async #watch(resourceVersion) {
    if (document.hidden) return;
    const stop = new AbortController();
    document.addEventListener('visibilitychange', () => stop.abort(), { signal: stop.signal });

    try {
      const signal = AbortSignal.any([this.signal, stop.signal]);
      await readLines(await this.#request({ watch: 'true', resourceVersion }, signal), (line) => this.#apply(line));
    } catch (error) {
      if (!stop.signal.aborted) throw error;
    } finally {
      stop.abort();
    }
  }

  /** @param {string} line */
  #apply(line) {
    /** @type {{type: string, object: Table & {message?: string}}} */
    const { type, object } = JSON.parse(line);
    if (type === 'ERROR') throw new Error(object.message);

    for (const row of object.rows ?? []) {
      if (type === 'DELETED') this.byKey.delete(keyOf(row.object.metadata));
      else store(this.byKey, row);
    }
    this.onChange();
  }
}

/** @param {Map<string, Row>} rows @param {Row} row */
function store(rows, row) {
  // These are half of an object's size.
  row.object.metadata.managedFields = undefined;
  row.receivedAt = Date.now();
  rows.set(keyOf(row.object.metadata), row);
}
