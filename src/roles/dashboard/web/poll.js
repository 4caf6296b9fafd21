// Periodic work. Browsers open only six connections to a server, so only the main list watches, and the rest polls.

import { errorNote, update } from './dom.js';

/** Interval at which the detail panel is refreshed, in milliseconds. */
export const REFRESH_INTERVAL = 2000;

/** @param {number} milliseconds @returns {Promise<void>} */
export const sleep = (milliseconds) => new Promise((resolve) => setTimeout(resolve, milliseconds));

/** Waits until the browser shows this tab. */
export async function untilVisible() {
  if (!document.hidden) return;
  await new Promise((resolve) => document.addEventListener('visibilitychange', resolve, { once: true }));
}

/**
 * Runs a task now, and then after each interval while the tab is visible, until the signal is aborted.
 * @param {AbortSignal} signal
 * @param {number} interval
 * @param {() => Promise<void>} task
 */
export async function poll(signal, interval, task) {
  while (!signal.aborted) {
    await task();
    await sleep(interval);
    await untilVisible();
  }
}

/**
 * Creates an element that shows the latest result of `render`, or its error.
 * @param {AbortSignal} signal
 * @param {() => Promise<Child>} render
 */
export function live(signal, render, interval = REFRESH_INTERVAL) {
  const container = document.createElement('div');
  container.className = 'live';
  poll(signal, interval, async () => {
    const content = await render().catch(errorNote);
    if (!signal.aborted) update(container, content);
  });
  return container;
}
