// The state of a Plugin: its calls, errors and audit results.

import { chart, record } from './chart.js';
import { card, note, span, table } from './dom.js';
import { age, count, rounded } from './format.js';
import { referenceLink } from './route.js';

/** @param {ApiObject} plugin @returns {Record<string, Child>} */
export const pluginFields = ({ spec, status = {} }) => ({
  World: status.world,
  Mode: spec?.admission && (spec.admission.mode ?? 'Enforce'),
  Artifact: spec?.artifact,
  Version: status.version,
  Digest: status.digest,
  'Failure policy': spec?.failurePolicy,
  Calls: status.calls ?? 0,
  Errors: span(status.errors ? 'bad' : '', status.errors ?? 0),
  'Mean latency': status.latency,
  'Last error': status.lastError && span('bad', status.lastError),
});

/** Shows the existing objects that a Plugin in audit mode would refuse. @param {ApiObject} plugin */
export function auditCard({ status }) {
  if (!status?.audit) return null;

  const { time, reviewed, refused, failed, violations = [] } = status.audit;
  // Links need only the group of an API version.
  const rows = violations.map(({ group, kind, namespace, name, message }) => [
    referenceLink({ apiVersion: `${group}/v1`, kind, namespace, name }),
    namespace,
    message,
  ]);
  return card(
    'Audit',
    note(`${refused} of ${count(reviewed, 'object')} would be refused (checked ${age(time)} ago).`),
    failed > 0 && span('bad', `The plugin failed on ${count(failed, 'object')}.`),
    rows.length > 0 && table(['Object', 'Namespace', 'Reason'], rows),
    rows.length < refused && note(`Only the first ${rows.length} are shown.`),
  );
}

/** Records the counters of a Plugin, and draws them. @param {ApiObject} plugin */
export function pluginCharts({ metadata, status }) {
  const samples = record(`plugin/${metadata.uid}`, [status?.calls ?? 0, status?.errors ?? 0]);
  const series = [
    { label: 'calls', color: 'accent', index: 1 },
    { label: 'errors', color: 'bad', index: 2 },
  ];
  return chart('Totals', samples, series, (value) => rounded(Math.round(value)));
}
