/**
 * Keeps the console's path and query in the URL fragment, as in `/#/tasks?status=failed`. The gateway then needs only
 * one route, and the fragment stays out of access logs. wouter's own hash hook puts the query outside the fragment.
 */
import { useSyncExternalStore } from 'react';

function subscribe(onChange: () => void): () => void {
  addEventListener('hashchange', onChange);
  return () => removeEventListener('hashchange', onChange);
}

/** The fragment of a view that is not left without the user's consent, and the question that asks for it. */
let held: { readonly hash: string; readonly question: string } | undefined;

/** Runs `work`. Until it ends, the user is asked `question` before a dialog closes or the browser leaves the view. */
export async function askingBeforeLeaving<T>(question: string, work: () => Promise<T>): Promise<T> {
  // The browser asks in its own words before it reloads or closes the page.
  const onUnload = (event: Event): void => event.preventDefault();
  addEventListener('beforeunload', onUnload);
  held = { hash: location.hash, question };
  try {
    return await work();
  } finally {
    held = undefined;
    removeEventListener('beforeunload', onUnload);
  }
}

/** Returns whether the current view or dialog may be left. Asks the user if `askingBeforeLeaving` is running. */
export function mayLeave(): boolean {
  if (held && confirm(held.question)) held = undefined;
  return held === undefined;
}

// A page cannot prevent a step through the history, so this listener undoes it. It precedes those of `subscribe`.
addEventListener('hashchange', () => mayLeave() || history.pushState(null, '', held?.hash));

const useFragment = (): string[] => useSyncExternalStore(subscribe, () => (held ?? location).hash.slice(1)).split('?');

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
