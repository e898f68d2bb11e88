/**
 * Keeps the console's path and query in the URL fragment, as in `/#/tasks?status=failed`. The gateway then needs only
 * one route, and the fragment stays out of access logs. wouter's own hash hook puts the query outside the fragment.
 */
import { useSyncExternalStore } from 'react';

function subscribe(onChange: () => void): () => void {
  addEventListener('hashchange', onChange);
  return () => removeEventListener('hashchange', onChange);
}

const useFragment = (): string[] => useSyncExternalStore(subscribe, () => location.hash.slice(1)).split('?');

export function navigate(to: string): void {
  location.hash = to;
}

export const usePath = (): [string, typeof navigate] => [useFragment()[0] || '/', navigate];
export const useQueryString = (): string => useFragment()[1] ?? '';

export const taskPath = (taskId: string): string => `/tasks/${encodeURIComponent(taskId)}`;
export const workerPath = (workerId: string): string => `/workers/${encodeURIComponent(workerId)}`;
export const treePath = (treeId: string): string => `/trees/${encodeURIComponent(treeId)}`;
export const circuitPath = (circuitId: string, version?: string): string =>
  `/circuits/${encodeURIComponent(circuitId)}${version === undefined ? '' : `?version=${version}`}`;
