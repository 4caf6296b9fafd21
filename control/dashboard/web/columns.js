// The columns of a list: those of the server's table, and those that the page adds.

import { age, bytes, cpu, duration, parseDuration, parseQuantity, secondsSince } from './format.js';
import { lastSeen, sandboxesOf } from './health.js';
import { EVENTS, NODES, PLUGINS, PODS, keyOf } from './resources.js';

/** Columns that kubectl shows only with `-o wide`, but the page always. @type {Record<string, string[]>} */
const WIDE_COLUMNS = { [PODS.id]: ['Node'], [PLUGINS.id]: ['Violations', 'Reason'] };
/** Headings of the columns that hold a time in the past. */
const AGE_HEADING = /^(Age|Last Seen|Last Schedule)$/;

/**
 * @typedef {object} Column
 * @property {string} name
 * @property {(row: Row) => string} text
 * @property {(row: Row) => number} [rank] The value to sort by. Without it, or if it is NaN, the text decides.
 */

/**
 * Adds the time since a row arrived to an age that the server computed.
 * @param {string} text
 * @param {Row} row
 */
function advance(text, row) {
  const seconds = parseDuration(text) + (Date.now() - row.receivedAt) / 1000;
  return Number.isNaN(seconds) ? text : duration(seconds);
}

/** @param {string} name @param {(object: ApiObject) => string | undefined} timeOf @returns {Column} */
const ageColumn = (name, timeOf) => ({
  name,
  text: ({ object }) => age(timeOf(object)),
  rank: ({ object }) => secondsSince(timeOf(object)),
});

/** @param {Resource} resource @param {ColumnDefinition} definition @param {number} index @returns {Column} */
function serverColumn(resource, { name, type }, index) {
  /** @param {Row} row */
  const raw = (row) => String(row.cells[index] ?? '');

  if (name === 'Age') return ageColumn(name, ({ metadata }) => metadata.creationTimestamp);
  if (name === 'Last Seen' && resource.id === EVENTS.id) return ageColumn(name, lastSeen);
  if (type === 'bytes') return { name, text: (row) => bytes(Number(raw(row))), rank: (row) => Number(raw(row)) };
  if (type === 'date' || AGE_HEADING.test(name)) {
    return { name, text: (row) => advance(raw(row), row), rank: (row) => parseDuration(advance(raw(row), row)) };
  }
  if (name === 'Restarts') {
    return { name, text: (row) => raw(row).replace(/\w+(?= ago\))/, (text) => advance(text, row)) };
  }
  return name === 'Name' ? { name, text: raw } : { name, text: raw, rank: (row) => parseQuantity(raw(row)) };
}

/**
 * @param {string} name
 * @param {(value: number) => string} format
 * @param {(key: string) => number | undefined} read
 * @returns {Column}
 */
function usageColumn(name, format, read) {
  /** @param {Row} row */
  const rank = (row) => read(keyOf(row.object.metadata)) ?? -1;
  return { name, text: (row) => (rank(row) < 0 ? '' : format(rank(row))), rank };
}

/**
 * Returns the columns of a list.
 * @param {Resource} resource
 * @param {ColumnDefinition[]} definitions
 * @param {Map<string, import('./usage.js').Usage>} usage
 * @param {boolean} showsNamespace
 */
export function columnsOf(resource, definitions, usage, showsNamespace) {
  const columns = definitions.flatMap((definition, index) => {
    const isShown = !definition.priority || WIDE_COLUMNS[resource.id]?.includes(definition.name);
    return isShown ? [serverColumn(resource, definition, index)] : [];
  });
  if (columns.length === 0) return columns;

  /** @type {Column[]} */
  const added = [];
  if (resource.id === PODS.id) added.push({ name: 'Sandbox', text: (row) => sandboxesOf(row.object) });
  if (resource.id === PODS.id || resource.id === NODES.id) {
    added.push(usageColumn('CPU', cpu, (key) => usage.get(key)?.cpu));
    added.push(usageColumn('Memory', bytes, (key) => usage.get(key)?.memory));
  }
  columns.splice(columns.findIndex(({ name }) => name === 'Status') + 1, 0, ...added);

  if (showsNamespace) columns.push({ name: 'Namespace', text: (row) => row.object.metadata.namespace ?? '' });
  return columns;
}

/**
 * Sorts rows by a column, `-` before its name reversing the order, and then by key.
 * @param {Row[]} rows
 * @param {Column[]} columns
 * @param {string} sort
 */
export function sortRows(rows, columns, sort) {
  const column = columns.find(({ name }) => name === sort.replace(/^-/, ''));
  const direction = sort.startsWith('-') ? -1 : 1;
  const collator = column && new Intl.Collator('en', { numeric: true });

  // The keys are computed once, because a comparison runs some 130,000 times for 10,000 rows.
  const keyed = rows.map((row) => {
    return { row, key: keyOf(row.object.metadata), rank: column?.rank?.(row) ?? NaN, text: column?.text(row) ?? '' };
  });
  keyed.sort((a, b) => direction * (a.rank - b.rank || collator?.compare(a.text, b.text) || (a.key < b.key ? -1 : 1)));
  return keyed.map(({ row }) => row);
}
