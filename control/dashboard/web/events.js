// Tables of events, and the Events tab.

import { list } from './api.js';
import { fill, note, span, table } from './dom.js';
import { age } from './format.js';
import { lastSeen } from './health.js';
import { live } from './poll.js';
import { EVENTS, collectionPath } from './resources.js';
import { referenceLink } from './route.js';

/** @param {ApiObject[]} events */
export const newestFirst = (events) => events.toSorted((a, b) => Date.parse(lastSeen(b)) - Date.parse(lastSeen(a)));

/** @param {ApiObject} event */
export const occurrences = (event) => event.series?.count ?? event.count ?? 1;

/**
 * Reads the events of an object, the newest first.
 * @param {ApiObject} object
 * @param {AbortSignal} signal
 */
export async function eventsOf({ metadata }, signal) {
  const fieldSelector = `involvedObject.uid=${metadata.uid}`;
  return newestFirst(await list(collectionPath(EVENTS, metadata.namespace), { fieldSelector }, signal));
}

/** @param {ApiObject[]} events @param {boolean} showsObject */
export function eventTable(events, showsObject) {
  const rows = events.map((event) => [
    age(lastSeen(event)),
    span(event.type === 'Warning' ? 'bad' : '', event.reason),
    [
      showsObject && event.involvedObject && [referenceLink(event.involvedObject), ': '],
      event.message,
      occurrences(event) > 1 && span('faint', ` ×${occurrences(event)}`),
    ],
  ]);
  return table(['Age', 'Reason', 'Message'], rows);
}

/** @param {TabContext} context */
export function showEvents({ object, panel, signal }) {
  const render = async () => {
    const events = await eventsOf(object, signal);
    return events.length > 0 ? eventTable(events, false) : note('There are no recent events.');
  };
  fill(panel, live(signal, render));
}
