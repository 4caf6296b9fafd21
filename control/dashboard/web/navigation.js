// The sidebar: the common resources, and below them all others by API group.

import { byId, element, update } from './dom.js';
import { COMMON, NODE_ITEMS, SECTIONS, groupOf, isOfKubernetes, knownResources, titleOf } from './resources.js';
import { OVERVIEW, href } from './route.js';

const common = byId('common-resources', HTMLElement);
const others = byId('other-resources', HTMLElement);

/** @param {string} view @param {string} label @param {string} currentView */
function entry(view, label, currentView) {
  const target = href({ view, object: '', tab: '', filter: '', sort: '' });
  return element('a', { href: target, title: label, ariaCurrent: view === currentView ? 'page' : null }, label);
}

/** @param {Record<string, Resource[] | undefined>} groups @param {string} currentView */
const sections = (groups, currentView) =>
  Object.entries(groups).map(([heading, resources = []]) => [
    element('h2', { title: heading }, heading),
    resources.map((resource) => entry(resource.id, titleOf(resource), currentView)),
  ]);

/** @param {string} currentView */
export function drawNavigation(currentView) {
  update(
    common,
    entry(OVERVIEW, 'Overview', currentView),
    sections({ ...SECTIONS, 'On the nodes': NODE_ITEMS }, currentView),
  );

  // Custom resources come first, because users look for them more often than for the rarer built-in ones.
  const rest = knownResources().filter(({ id }) => !COMMON.some((one) => one.id === id));
  rest.sort((a, b) => Number(isOfKubernetes(a)) - Number(isOfKubernetes(b)));
  update(
    others,
    sections(
      Object.groupBy(rest, ({ apiVersion }) => groupOf(apiVersion) || 'core'),
      currentView,
    ),
  );
}
