// The dialog that creates objects from YAML.

import { WRITE_OPTIONS, parseYaml, post, warningsOf } from './api.js';
import { actionButton, byId, element, errorNote, fill, messageOf, outcome, span, toolbar, warningNote } from './dom.js';
import { collectionPath, discover, resourceOf } from './resources.js';
import { currentRoute, objectLink } from './route.js';
import { YamlEditor } from './yaml-editor.js';

const dialog = byId('create-dialog', HTMLDialogElement);
const editor = new YamlEditor();
Object.assign(editor.input, { placeholder: 'Paste one or more objects, separated by ---', autofocus: true });
const results = element('div', { className: 'results' });

/** Creates an object in its own namespace, or else in the selected one. @param {ApiObject} object */
async function create(object) {
  const { apiVersion, kind } = object;
  if (!apiVersion || !kind) throw new Error('apiVersion and kind are required');
  if (!/^[\w.-]+(\/\w+)?$/.test(apiVersion)) throw new Error(`"${apiVersion}" is not a valid apiVersion`);

  // The kind may come from a CRD earlier in the same YAML.
  if (!resourceOf(object)) await discover();
  const resource = resourceOf(object);
  if (!resource) throw new Error(`the server has no kind ${kind} in ${apiVersion}`);

  const namespace = object.metadata?.namespace || currentRoute().namespace || 'default';
  const response = await post(`${collectionPath({ ...resource, apiVersion }, namespace)}?${WRITE_OPTIONS}`, object);
  /** @type {ApiObject} */
  const { metadata } = await response.json();
  const link = objectLink(resource, metadata, `${kind} ${metadata.name}`);
  return element('div', {}, span('good', 'Created '), link, warningsOf(response).map(warningNote));
}

/** Creates the objects in order. As with kubectl, a failure does not stop the later ones. */
async function createAll() {
  fill(results);
  const documents = (await parseYaml(editor.value)).filter(Boolean);
  const objects = documents.flatMap((object) => (object.kind === 'List' ? (object.items ?? []) : [object]));
  if (objects.length === 0) throw new Error('The YAML contains no object.');

  for (const [index, object] of objects.entries()) {
    const name = `${object.kind ?? 'Object'} ${object.metadata?.name ?? index + 1}`;
    results.append(await create(object).catch((error) => errorNote(`${name}: ${messageOf(error)}`)));
  }
}

const output = outcome();
const close = element('button', { onclick: () => dialog.close() }, 'Close');
fill(
  dialog,
  element('h2', {}, 'Create from YAML'),
  editor.element,
  results,
  toolbar(actionButton('Create objects', output, createAll), close, output),
);
results.addEventListener('click', ({ target }) => target instanceof HTMLAnchorElement && dialog.close());

/** Opens the dialog. It keeps its YAML, so that closing it by accident loses nothing. */
export function openCreateDialog() {
  fill(results);
  dialog.showModal();
}
