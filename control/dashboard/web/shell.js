// The Terminal tab.

import { containersOf, statusOf } from './containers.js';
import { fill, note, select, toolbar } from './dom.js';
import { sandboxOf } from './health.js';
import { Terminal } from './terminal.js';

/** @param {TabContext} context */
export function showShell({ path, object, panel, signal }) {
  const names = containersOf(object.spec).map(({ name }) => name);
  const withShell = names.filter((name) => sandboxOf(statusOf(object, name)) !== 'Wasm');
  if (withShell.length === 0) {
    fill(panel, note('Wasm containers have no shell. The Logs and Wasm tabs show what they do.'));
    return;
  }

  const container = select('Container', withShell);
  /** @type {Terminal | undefined} */
  let terminal;
  const start = () => {
    terminal?.close();
    terminal = new Terminal(`${path}/exec`, container.value);
    fill(panel, toolbar(container), terminal.element);
    terminal.open();
  };

  container.addEventListener('change', start);
  signal.addEventListener('abort', () => terminal?.close());
  start();
}
