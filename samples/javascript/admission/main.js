// Wants a label on every object, and notes in an annotation who made it.

import { get } from 'bireme:admission/settings@1.1.0';

export function review(request, object) {
  if (!object) { // a deletion
    return [];
  }
  const label = get('label') ?? 'team';
  if (object.text(`/metadata/labels/${label}`) === undefined) {
    return [{ tag: 'refuse', val: `a ${request.kind} needs the label ${label}` }];
  }
  if (request.operation !== 'create') {
    return [];
  }
  return [{ tag: 'set-text', val: { pointer: '/metadata/annotations/made-by', value: request.user.name } }];
}
