// The overview: health, usage, and what is failing and why, for the cluster or one namespace.

import { hasStatus, list } from './api.js';
import { card, element, errorNote, fill, note, span, table, update } from './dom.js';
import { eventTable, newestFirst } from './events.js';
import { conditionsOf, health, isReady, problems, sandboxesOf } from './health.js';
import { nodeCards } from './node-cards.js';
import { live, poll } from './poll.js';
import { DAEMON_SETS, DEPLOYMENTS, EVENTS, JOBS, NODES, PLUGINS, PODS, STATEFUL_SETS } from './resources.js';
import { collectionPath, keyOf } from './resources.js';
import { listLink, objectLink } from './route.js';
import { Rows } from './rows.js';
import { usageCharts } from './usage-charts.js';
import { USAGE_INTERVAL, readUsage, totalUsage } from './usage.js';

/** Interval at which the page is drawn if something has changed, in milliseconds. */
const DRAW_INTERVAL = 250;
/** Interval at which everything but pods is listed again, in milliseconds. */
const LIST_INTERVAL = 10_000;
/** Maximum number of failing objects, and of warnings, that are shown. */
const ENTRIES_MAX = 12;
/** Resources besides pods whose objects can fail. */
const CHECKED = [NODES, PLUGINS, DEPLOYMENTS, STATEFUL_SETS, DAEMON_SETS, JOBS];

/** @typedef {{resource: Resource, object: ApiObject, reasons: string[]}} Failure */

/** Returns the reasons why a node, Plugin or workload is failing. @param {ApiObject} object */
function reasonsOf(object) {
  const { spec, status } = object;
  const wanted = status?.desiredNumberScheduled ?? spec?.replicas ?? 0;
  const ready = status?.numberReady ?? status?.readyReplicas ?? 0;
  return [...(ready < wanted ? [`${ready} of ${wanted} pods are ready`] : []), ...problems(object)];
}

/** @param {Rows} pods @param {Map<Resource, ApiObject[]>} objects @returns {Failure[]} */
function failures(pods, objects) {
  /** @param {Resource} resource */
  const ofResource = (resource) =>
    (objects.get(resource) ?? []).map((object) => ({ resource, object, reasons: reasonsOf(object) }));
  const ofPods = [...pods.byKey.values()]
    .filter(({ object }) => !isReady(object) && !object.metadata.deletionTimestamp && conditionsOf(object).length > 0)
    .map(({ object }) => ({ resource: PODS, object, reasons: problems(object) }));

  // Causes come before their effects: a node or Plugin breaks pods, and pods break their workload.
  const [nodes, plugins, ...workloads] = CHECKED.map(ofResource);
  return [...nodes, ...plugins, ...ofPods, ...workloads.flat()].filter(({ reasons }) => reasons.length > 0);
}

/** @param {Failure[]} failing */
function failureTable(failing) {
  const rows = failing.slice(0, ENTRIES_MAX).map(({ resource, object: { metadata }, reasons }) => [
    [span('faint', `${resource.kind} `), objectLink(resource, metadata, keyOf(metadata))],
    [reasons.join('; '), ' ', resource.namespaced && objectLink(resource, metadata, 'Why?', 'why')],
  ]);
  return [
    table(['Object', 'Reason'], rows),
    failing.length > ENTRIES_MAX && note(`and ${failing.length - ENTRIES_MAX} more`),
  ];
}

/** @param {Child} title @param {number} good @param {number} total */
const tile = (title, good, total) =>
  card(title, element('b', { className: good < total ? 'bad' : '' }, good), span('faint', ` of ${total} ready`));

/** @param {Rows} pods @param {Map<Resource, ApiObject[]>} objects */
function tiles(pods, objects) {
  const active = [...pods.byKey.values()].filter(({ cells }) => health(pods.columns, cells) !== 'faint');
  const wasm = active.filter(({ object }) => sandboxesOf(object).includes('Wasm'));
  /** @param {Child} title @param {Row[]} rows */
  const podTile = (title, rows) => tile(title, rows.filter(({ object }) => isReady(object)).length, rows.length);
  /** @param {Resource} resource @param {(object: ApiObject) => boolean} isGood */
  const objectTile = (resource, isGood) => {
    const all = objects.get(resource);
    return all && tile(listLink(resource.id, `${resource.kind}s`), all.filter(isGood).length, all.length);
  };

  return [
    objectTile(NODES, isReady),
    podTile(listLink(PODS.id, 'Pods'), active),
    podTile(listLink(PODS.id, 'Wasm pods', { filter: 'Wasm' }), wasm),
    objectTile(DEPLOYMENTS, (deployment) => reasonsOf(deployment).length === 0),
    objectTile(PLUGINS, isReady),
  ];
}

class Overview {
  /** The objects of each resource that could be listed. @type {Map<Resource, ApiObject[]>} */
  #objects = new Map();
  /** The error of each resource that could not. @type {Map<Resource, unknown>} */
  #errors = new Map();
  /** @type {Map<string, import('./usage.js').Usage>} */
  #nodeUsage = new Map();
  #isStale = true;
  #tiles = element('div', { className: 'tiles' });
  #failures = element('div', { className: 'live failures' });
  #nodes = element('div', { className: 'grid nodes' });

  /** @param {HTMLElement} root @param {string} namespace @param {AbortSignal} signal */
  constructor(root, namespace, signal) {
    this.namespace = namespace;
    this.signal = signal;
    this.pods = new Rows(PODS, namespace, signal, () => (this.#isStale = true));

    const usage = live(signal, () => this.#usage(), USAGE_INTERVAL);
    const warnings = live(signal, () => this.#warnings(), LIST_INTERVAL);
    fill(root, this.#tiles, usage, this.#failures, this.#nodes, warnings);
    CHECKED.forEach((resource) => poll(signal, LIST_INTERVAL, () => this.#list(resource)));
    poll(signal, DRAW_INTERVAL, async () => this.#draw());
  }

  /** @param {Resource} resource */
  async #list(resource) {
    try {
      this.#objects.set(resource, await list(collectionPath(resource, this.namespace), {}, this.signal));
      this.#errors.delete(resource);
    } catch (error) {
      this.#objects.delete(resource);
      this.#errors.set(resource, error);
    }
    this.#isStale = true;
  }

  async #usage() {
    // A user who may see only one namespace gets node cards without usage, or none at all.
    const nodes = readUsage(NODES, '', this.signal);
    this.#nodeUsage = await nodes.catch(() => new Map());
    this.#isStale = true;

    const parts = await (this.namespace ? readUsage(PODS, this.namespace, this.signal) : nodes);
    if (parts.size === 0) return note('There are no CPU and memory metrics yet.');
    return usageCharts(`overview/${this.namespace}`, totalUsage([...parts.values()]));
  }

  async #warnings() {
    const events = await list(collectionPath(EVENTS, this.namespace), { fieldSelector: 'type=Warning' }, this.signal);
    const recent = newestFirst(events).slice(0, ENTRIES_MAX);
    return (
      recent.length > 0 && card(listLink(EVENTS.id, 'Recent warnings', { filter: 'Warning' }), eventTable(recent, true))
    );
  }

  #draw() {
    if (!this.#isStale) return;
    this.#isStale = false;

    update(this.#tiles, tiles(this.pods, this.#objects));
    update(this.#failures, card('Needs attention', this.#verdict()));
    update(this.#nodes, nodeCards(this.#objects.get(NODES) ?? [], this.#nodeUsage, this.pods));
  }

  /** Lists the failures, and says what could not be checked. */
  #verdict() {
    const failing = failures(this.pods, this.#objects);
    const denied = [...this.#errors].filter(([, error]) => hasStatus(error, 403, 404)).map(([{ plural }]) => plural);
    const error = this.pods.error || [...this.#errors.values()].find((one) => !hasStatus(one, 403, 404));
    const isChecked = this.pods.isComplete && this.#objects.size + denied.length === CHECKED.length;

    return [
      Boolean(error) && errorNote(error),
      failing.length > 0
        ? failureTable(failing)
        : !error && (isChecked ? span('good', 'Nothing is failing.') : note('Checking…')),
      denied.length > 0 && note(`Not checked, because you cannot list them: ${denied.join(', ')}.`),
    ];
  }
}

/**
 * Shows the overview until the signal is aborted.
 * @param {HTMLElement} root
 * @param {string} namespace
 * @param {AbortSignal} signal
 */
export const showOverview = (root, namespace, signal) => new Overview(root, namespace, signal);
