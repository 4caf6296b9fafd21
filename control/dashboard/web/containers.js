// The containers of a pod.

import { card, definitions, element, span } from './dom.js';
import { pairs } from './format.js';
import { containerStatuses, describeExit, sandboxOf } from './health.js';

/** Returns the containers of a pod or template, init containers last. @param {Spec} [spec] */
export const containersOf = (spec) => [...(spec?.containers ?? []), ...(spec?.initContainers ?? [])];

/** @param {ApiObject} pod @param {string} name */
export const statusOf = (pod, name) => containerStatuses(pod).find((status) => status.name === name);

/** @param {ContainerStatus} [status] */
function stateOf(status) {
  const { running, waiting, terminated } = status?.state ?? {};
  if (running) return status?.ready ? span('good', 'Running, ready') : span('busy', 'Running, not ready');
  if (terminated) return span(terminated.exitCode === 0 ? 'faint' : 'bad', `Terminated: ${describeExit(terminated)}`);
  return span('busy', waiting?.reason ?? 'Waiting');
}

/** @param {ApiObject} pod */
export function containerCards(pod) {
  const cards = containersOf(pod.spec).map(({ name, image, ports = [], resources }) => {
    const status = statusOf(pod, name);
    const sandbox = sandboxOf(status);
    return card(
      [name, sandbox && span('kind', sandbox)],
      definitions({
        State: stateOf(status),
        'Last exit': status?.lastState?.terminated && describeExit(status.lastState.terminated),
        Restarts: status?.restartCount,
        Image: image,
        Ports: ports.map(({ containerPort, protocol }) => `${containerPort}/${protocol}`).join(', '),
        Requests: pairs(resources?.requests).join(', '),
        Limits: pairs(resources?.limits).join(', '),
      }),
    );
  });
  return element('div', { className: 'grid' }, cards);
}
