// Keyboard shortcuts.

import { byId } from './dom.js';
import { DAEMON_SETS, DEPLOYMENTS, EVENTS, JOBS, NODES, PLUGINS, PODS, SERVICES, STATEFUL_SETS } from './resources.js';
import { OVERVIEW, currentRoute, navigate } from './route.js';

/** Resources of the keys 1 to 9. */
const NUMBERED = [NODES, PODS, DEPLOYMENTS, STATEFUL_SETS, DAEMON_SETS, JOBS, SERVICES, EVENTS, PLUGINS];

/** @param {import('./list.js').ListView | undefined} list @returns {Record<string, () => void>} */
const shortcuts = (list) => ({
  ...Object.fromEntries(NUMBERED.map(({ id }, index) => [index + 1, () => navigate({ view: id })])),
  0: () => navigate({ view: OVERVIEW }),
  '/': () => byId('filter', HTMLElement).focus(),
  '?': () => byId('keys', HTMLDialogElement).showModal(),
  s: () => byId('search', HTMLElement).click(),
  c: () => byId('create', HTMLElement).click(),
  ArrowDown: () => list?.move(1),
  ArrowUp: () => list?.move(-1),
  j: () => list?.move(1),
  k: () => list?.move(-1),
  Enter: () => list?.openSelected(''),
  l: () => list?.openSelected('logs'),
  e: () => list?.openSelected('yaml'),
  t: () => list?.openSelected('terminal'),
  w: () => list?.openSelected('why'),
  Escape: () => currentRoute().object && navigate({ object: '', tab: '' }),
});

/**
 * Handles a key, unless the focused element has its own use for it.
 * @param {KeyboardEvent} event
 * @param {import('./list.js').ListView} [list]
 */
export function handleKey(event, list) {
  const { target, key } = event;
  if (!(target instanceof HTMLElement) || target.closest('.screen, dialog')) return;
  if (event.ctrlKey || event.metaKey || event.altKey) return;

  if (target.closest('input, textarea, select')) {
    if (key === 'Escape') target.blur();
    return;
  }
  if (key === 'Enter' && target.closest('button, a, summary')) return;
  if (key.startsWith('Arrow') && (!list || target.closest('#detail'))) return;

  const action = shortcuts(list)[key];
  if (!action) return;
  event.preventDefault();
  action();
}
