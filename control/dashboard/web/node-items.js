// Docker containers and images. They are not API objects, so each node is asked for its own.

import { hasStatus, json, list } from './api.js';
import { card, definitions, element, fill, messageOf, stack } from './dom.js';
import { age, bytes } from './format.js';
import { containerStatuses, sandboxOf, wasmImages } from './health.js';
import { inTurns, live, poll, withTimeout } from './poll.js';
import { DOCKER_CONTAINERS, IMAGES, NODES, collectionPath, keyOf, objectPath } from './resources.js';
import { navigate, objectLink } from './route.js';

/** Maximum number of nodes that are asked. */
const NODES_MAX = 20;
/** Interval at which they are asked again, in milliseconds. */
const RELIST_INTERVAL = 5000;
/** Beginning of the reference under which a node keeps an image without a name. */
const UNNAMED = 'local.invalid/';
/** Digits of a shortened ID or digest. */
const SHORT_ID = 12;

/**
 * @typedef {{name: string, created?: string, health?: string, cells: unknown[], details: Record<string, Child>}} Item
 * @typedef {{path: string, columns: ColumnDefinition[], absence: string, parse: (listed: any[]) => Item[]}} ItemType
 */

/** @param {string} kind */
const sandboxName = (kind) => (kind === 'wasm' ? 'Wasm' : 'Linux');

/** Returns an image reference as users write it. @param {string} reference */
const familiar = (reference) => reference.replace(/^docker\.io\/(library\/)?/, '');

/** @param {DockerContainer} container */
function containerHealth({ State, Status, StoppedByUser }) {
  if (State === 'running') return Status.includes('unhealthy') ? 'bad' : Status.includes('starting') ? 'busy' : 'good';
  if (State === 'exited') return StoppedByUser || Status.startsWith('Exited (0)') ? 'faint' : 'bad';
  return State === 'restarting' ? 'bad' : 'busy';
}

/** @param {DockerContainer} container @returns {Item} */
function containerItem(container) {
  const { Id, Names, Image, Created, Status, Ports, Sandbox, Project } = container;
  const name = Names[0].replace(/^\//, '');
  const ports = Ports.map(({ IP = '', PublicPort, PrivatePort, Type }) => {
    const host = PublicPort ? `${IP.includes(':') ? `[${IP}]` : IP}:${PublicPort} → ` : '';
    return `${host}${PrivatePort}/${Type}`;
  });
  return {
    name,
    created: new Date(Created * 1000).toISOString(),
    health: containerHealth(container),
    cells: [name, Status, sandboxName(Sandbox), Image, ports.join(', '), Project, ''],
    details: { ID: Id, Ports: stack(ports), Logs: element('code', {}, `docker logs ${name}`) },
  };
}

/** @param {NodeImage[]} images @returns {Item[]} */
function imageItems(images) {
  /** @param {NodeImage} one */
  const digestOf = ({ image }) => image.id.replace(/^.*@/, '');
  const named = new Set(images.filter(({ reference }) => !reference.startsWith(UNNAMED)).map(digestOf));

  return images
    .filter((one) => !one.reference.startsWith(UNNAMED) || !named.has(digestOf(one)))
    .map((one) => {
      const { kind, size, user, imports, exports } = one.image;
      const short = digestOf(one).replace('sha256:', '').slice(0, SHORT_ID);
      const name = one.reference.startsWith(UNNAMED) ? `<none>@${short}` : familiar(one.reference);
      return {
        name,
        cells: [name, sandboxName(kind), size, short],
        details: { Digest: digestOf(one), User: user, Imports: stack(imports ?? []), Exports: stack(exports ?? []) },
      };
    });
}

/** @type {Record<string, ItemType>} */
const TYPES = {
  [DOCKER_CONTAINERS.id]: {
    path: 'docker/containers',
    columns: ['Name', 'Status', 'Sandbox', 'Image', 'Ports', 'Project', 'Age'].map((name) => ({ name })),
    absence: 'No node serves the Docker API. To turn it on, run "bireme up --docker".',
    parse: (containers) => containers.map(containerItem),
  },
  [IMAGES.id]: {
    path: 'images',
    columns: [{ name: 'Name' }, { name: 'Sandbox' }, { name: 'Size', type: 'bytes' }, { name: 'Digest' }],
    absence: 'No node reports its images.',
    parse: imageItems,
  },
};

/** @param {Resource} resource @param {string} node @param {AbortSignal} signal @returns {Promise<any[]>} */
const ask = ({ id }, node, signal) =>
  json(`${objectPath(NODES, { name: node })}/proxy/${TYPES[id].path}`, { signal: withTimeout(signal) });

/**
 * Reads the items of the nodes as rows. In their metadata, the node takes the place of the namespace.
 * @param {Resource} resource
 * @param {AbortSignal} signal
 */
export async function readNodeRows(resource, signal) {
  const { parse, absence } = TYPES[resource.id];
  const nodes = await list(collectionPath(NODES), { limit: String(NODES_MAX + 1) }, withTimeout(signal));

  let error = '';
  const answers = await inTurns(nodes.slice(0, NODES_MAX), async ({ metadata: { name: node } }) => {
    try {
      return parse(await ask(resource, node, signal)).map(({ name, created, health, cells }) => ({
        object: { metadata: { name, namespace: node, creationTimestamp: created } },
        cells: [...cells, node],
        health,
        receivedAt: Date.now(),
      }));
    } catch (failure) {
      if (!hasStatus(failure, 404)) error ||= `Node ${node}: ${messageOf(failure)}`;
      return undefined;
    }
  });

  const isAbsent = !error && !answers.some(Boolean);
  const notice = nodes.length > NODES_MAX ? `Only the first ${NODES_MAX} nodes are shown.` : isAbsent ? absence : '';
  return { rows: answers.flatMap((rows) => rows ?? []), error, notice };
}

/** The rows of the list of Docker containers or images. */
export class NodeRows {
  /** @type {Map<string, Row>} */
  byKey = new Map();
  error = '';
  notice = '';
  isComplete = false;

  /** @param {Resource} resource @param {AbortSignal} signal @param {() => void} onChange */
  constructor(resource, signal, onChange) {
    this.columns = [...TYPES[resource.id].columns, { name: 'Node' }];
    poll(signal, RELIST_INTERVAL, async () => {
      try {
        const { rows, error, notice } = await readNodeRows(resource, signal);
        this.byKey = new Map(rows.map((row) => [keyOf(row.object.metadata), row]));
        Object.assign(this, { error, notice, isComplete: true });
      } catch (error) {
        this.error = messageOf(error);
      }
      onChange();
    });
  }
}

/**
 * Shows a Docker container or an image in the detail panel until the signal is aborted.
 * @param {HTMLElement} root
 * @param {Resource} resource
 * @param {Route} route
 * @param {AbortSignal} signal
 */
export function showNodeItem(root, resource, route, signal) {
  const [node, ...rest] = route.object.split('/');
  const name = rest.join('/');
  const { columns, parse } = TYPES[resource.id];

  const describe = async () => {
    const item = parse(await ask(resource, node, signal)).find((one) => one.name === name);
    if (!item) throw new Error(`${resource.kind} ${name} was not found on node ${node}.`);

    const cells = columns.map(({ name: heading, type }, index) => {
      const value = item.cells[index] ?? '';
      return [heading, type === 'bytes' ? bytes(Number(value)) : String(value)];
    });
    const own = { Age: item.created && age(item.created), Node: objectLink(NODES, { name: node }) };
    return card('', definitions({ ...Object.fromEntries(cells), ...own, ...item.details }));
  };

  const close = element('button', { onclick: () => navigate({ object: '', tab: '' }) }, 'Close');
  fill(
    root,
    element('h2', {}, name, element('small', { className: 'faint' }, resource.kind), close),
    element('div', { className: 'panel' }, live(signal, describe, RELIST_INTERVAL)),
  );
}

/**
 * Updates `wasmImages` from the nodes of containers that have never run, whose status does not tell their sandbox.
 * @param {Iterable<Row>} pods
 * @param {AbortSignal} signal
 */
export async function findWasmImages(pods, signal) {
  const waiting = [...pods].filter(({ object }) => containerStatuses(object).some((status) => !sandboxOf(status)));
  const nodes = [...new Set(waiting.flatMap(({ object }) => object.spec?.nodeName ?? []))].slice(0, NODES_MAX);

  // Without the permission to ask a node, only the annotations of its pods tell.
  /** @type {NodeImage[][]} */
  const answers = await inTurns(nodes, (node) => ask(IMAGES, node, signal).catch(() => []));
  if (signal.aborted) return;

  wasmImages.clear();
  for (const { reference, image } of answers.flat().filter((one) => one.image.kind === 'wasm')) {
    const names = [reference, image.id].flatMap((name) => [name, name.replace(/:latest$/, '')]);
    names.flatMap((name) => [name, familiar(name)]).forEach((name) => wasmImages.add(name));
  }
}
