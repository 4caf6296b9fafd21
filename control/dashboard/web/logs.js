// The Logs tab of pods and Plugins.

import { readLines, request } from './api.js';
import { containersOf, statusOf } from './containers.js';
import { actionButton, element, fill, messageOf, outcome, select, toolbar } from './dom.js';
import { sandboxOf } from './health.js';
import { LogView } from './log-view.js';

/** Number of past lines that the tab starts with. A download has all. */
const TAIL_LINES = 2000;
/** Time for the browser to start a download, after which its data is freed, in milliseconds. */
const DOWNLOAD_TIME = 60_000;

/** @param {string} path @param {string} filename */
async function download(path, filename) {
  // A plain link would not send the token. The type keeps the browser from rendering the data as a page.
  const data = await (await request(path)).blob();
  const href = URL.createObjectURL(data.slice(0, data.size, 'application/octet-stream'));
  element('a', { href, download: filename }).click();
  setTimeout(() => URL.revokeObjectURL(href), DOWNLOAD_TIME);
}

/**
 * Shows a log, and starts again whenever a control changes.
 * @param {TabContext} context
 * @param {HTMLElement[]} controls
 * @param {() => {stream: string, complete: string, filename: string}} source The paths of the log, as the controls select it.
 */
function showLog({ panel, signal }, controls, source) {
  const view = new LogView();
  const output = outcome();
  let following = new AbortController();

  const follow = async () => {
    following.abort();
    following = new AbortController();
    const current = AbortSignal.any([signal, following.signal]);
    view.clear();
    output.value = '';

    try {
      await readLines(await request(source().stream, { signal: current }), (line) => view.add(line));
      Object.assign(output, { className: 'faint', value: 'End of the log.' });
    } catch (error) {
      if (!current.aborted) Object.assign(output, { className: 'bad', value: messageOf(error) });
    }
  };

  const reload = element('button', { onclick: follow }, 'Reload');
  const save = actionButton('Download', output, () => download(source().complete, source().filename));
  controls.forEach((control) => control.addEventListener('change', follow));
  fill(panel, toolbar(controls, view.search, reload, save, output), view.element);
  follow();
}

/**
 * Returns the names of a pod's containers: the annotated default, then Linux containers, then the others.
 * @param {ApiObject} pod
 */
function containerNames(pod) {
  const preferred = pod.metadata.annotations?.['kubectl.kubernetes.io/default-container'];
  const main = pod.spec?.containers?.map(({ name }) => name) ?? [];
  /** @param {string} name */
  const rank = (name) =>
    name === preferred ? 0 : main.includes(name) && sandboxOf(statusOf(pod, name)) === 'Linux' ? 1 : 2;
  return containersOf(pod.spec)
    .map(({ name }) => name)
    .sort((a, b) => rank(a) - rank(b));
}

/** @param {TabContext} context */
export function showPodLogs(context) {
  const { path, object } = context;
  const container = select('Container', containerNames(object));
  const [previous, timestamps] = [0, 1].map(() => element('input', { type: 'checkbox' }));
  const controls = [
    container,
    element('label', {}, previous, 'Previous'),
    element('label', {}, timestamps, 'Timestamps'),
  ];

  showLog(context, controls, () => {
    const complete = `${path}/log?container=${container.value}&previous=${previous.checked}&timestamps=${timestamps.checked}`;
    const stream = `${complete}&follow=${!previous.checked}&tailLines=${TAIL_LINES}`;
    return { stream, complete, filename: `${object.metadata.name}-${container.value}.log` };
  });
}

/** @param {TabContext} context */
export function showPluginLogs(context) {
  const { name } = context.object.metadata;
  const path = `/bireme/plugins/${encodeURIComponent(name)}/log`;
  showLog(context, [], () => ({ stream: path, complete: path, filename: `${name}.log` }));
}
