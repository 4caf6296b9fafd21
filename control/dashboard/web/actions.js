// The buttons of an object: scale, restart, cordon, drain and delete.

import { patch, request } from './api.js';
import { actionButton, element, outcome, toolbar } from './dom.js';
import { drain, setCordoned } from './drain.js';
import { count } from './format.js';
import { DAEMON_SETS, DEPLOYMENTS, NODES, REPLICA_SETS, STATEFUL_SETS } from './resources.js';
import { navigate } from './route.js';

const SCALABLE = [DEPLOYMENTS.id, STATEFUL_SETS.id, REPLICA_SETS.id];
const RESTARTABLE = [DEPLOYMENTS.id, STATEFUL_SETS.id, DAEMON_SETS.id];

/** @param {TabContext} context @param {HTMLOutputElement} output */
function scaleControls({ path, object }, output) {
  const value = String(object.spec?.replicas ?? 0);
  const input = element('input', { type: 'number', min: '0', required: true, value, ariaLabel: 'Replicas' });

  const scale = async () => {
    // An empty field would otherwise count as 0, and stop all pods.
    if (!input.checkValidity()) throw new Error('Enter the number of replicas.');
    await patch(`${path}/scale`, { spec: { replicas: input.valueAsNumber } });
    return `Scaled to ${count(input.valueAsNumber, 'replica')}.`;
  };
  return [input, actionButton('Scale', output, scale)];
}

/** Replaces the pods of a workload, as `kubectl rollout restart` does. @param {string} path */
async function restart(path) {
  const annotations = { 'kubectl.kubernetes.io/restartedAt': new Date().toISOString() };
  await patch(path, { spec: { template: { metadata: { annotations } } } });
  return 'The rollout has started.';
}

/** @param {TabContext} context @param {HTMLOutputElement} output */
function nodeControls({ object: { metadata }, signal }, output) {
  return [
    actionButton('Cordon', output, () => setCordoned(metadata, true)),
    actionButton('Uncordon', output, () => setCordoned(metadata, false)),
    actionButton('Drain', output, () => drain(metadata, signal, (progress) => (output.value = progress))),
  ];
}

/** @param {TabContext} context */
async function remove({ resource, path, object }) {
  if (!confirm(`Delete ${resource.kind} ${object.metadata.name}?`)) return;

  // The default for Jobs would leave their pods behind.
  await request(`${path}?propagationPolicy=Background`, { method: 'DELETE' });
  navigate({ object: '', tab: '' });
}

/** @param {TabContext} context */
export function actionBar(context) {
  const { id } = context.resource;
  const output = outcome();
  return toolbar(
    SCALABLE.includes(id) && scaleControls(context, output),
    RESTARTABLE.includes(id) && actionButton('Restart', output, () => restart(context.path)),
    id === NODES.id && nodeControls(context, output),
    actionButton('Delete', output, () => remove(context)),
    output,
  );
}
