// Scheduled backups that have failed or are overdue. Each control-plane node with a schedule reports in a ConfigMap.

import { list } from './api.js';
import { duration } from './format.js';
import { CONFIG_MAPS, collectionPath } from './resources.js';

/** The namespace of those ConfigMaps. */
export const BACKUP_NAMESPACE = 'kube-system';
/** The words before the location of each task. @type {Strings} */
const SUBJECTS = { directory: 'backup to', s3: 'backup to', volumes: 'backup of volumes to', check: 'check of' };

/**
 * The results of a task. Times are in seconds since 1970.
 * @typedef {{location: string, since: number, intervalSeconds: number, lastSuccess?: number, failure?: string}} Task
 */

/** @param {AbortSignal} signal */
export const listBackupStatuses = (signal) =>
  list(collectionPath(CONFIG_MAPS, BACKUP_NAMESPACE), { labelSelector: 'backup.bireme.dev/status' }, signal);

/** @param {ApiObject} configMap @returns {{host: string, tasks: [string, Task][]} | undefined} */
function parse({ data }) {
  try {
    const { version, host, tasks } = JSON.parse(data?.['status.json'] ?? '');
    return version === 1 ? { host, tasks: Object.entries(tasks) } : undefined;
  } catch {
    return undefined;
  }
}

/**
 * Returns the problems of one schedule. The page finds overdue tasks itself, because a node that is down reports nothing.
 * @param {ApiObject} configMap
 */
export function backupProblems(configMap, now = Date.now() / 1000) {
  const status = parse(configMap);
  if (!status) return ['The status of these scheduled backups cannot be read'];

  return status.tasks.flatMap(([name, { location, since, intervalSeconds, lastSuccess, failure }]) => {
    const subject = `On ${status.host}, the scheduled ${SUBJECTS[name] ?? name} ${location}`;
    const age = now - (lastSuccess ?? since);
    if (failure) return [`${subject} failed: ${failure}`];
    return age > 2 * intervalSeconds ? [`${subject} is overdue: none has succeeded for ${duration(age)}`] : [];
  });
}
