/**
 * Keeps the console's path and query in the URL fragment, as in `/#/tasks?status=failed`. The gateway then needs only
 * one route, and the fragment stays out of access logs. wouter's own hash hook puts the query outside the fragment.
 */
import { useEffect, useSyncExternalStore } from 'react';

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

/** Values for the parameters of a query. An empty string or list removes its parameter. */
type QueryValues = Readonly<Record<string, string | readonly string[]>>;

function withQuery(path: string, values: QueryValues, base = ''): string {
  const query = new URLSearchParams(base);
  for (const [name, value] of Object.entries(values)) {
    query.delete(name);
    for (const one of [value].flat()) if (one !== '') query.append(name, one);
  }
  return query.size === 0 ? path : `${path}?${query}`;
}

/**
 * Returns the view's query, and a function that changes some of its parameters. A change returns a list to its first
 * page, unless it sets `cursor`. With `replaces`, it adds no step to the browser's history.
 */
export function useViewQuery(): [URLSearchParams, (values: QueryValues, options?: { replaces: boolean }) => void] {
  const [path] = usePath();
  const query = useQueryString();
  function change(values: QueryValues, options?: { replaces: boolean }): void {
    const to = withQuery(path, { cursor: [], ...values }, query);
    if (options?.replaces) location.replace(`#${to}`);
    else navigate(to);
  }
  return [new URLSearchParams(query), change];
}

/** The query with which each path was last shown, unless it was empty. */
const lastQueries = new Map<string, string>();

/** Records the queries for `asLastShown`, and forgets them when the calling component is removed. */
export function useQueryMemory(): void {
  const [path] = usePath();
  const query = useQueryString();
  useEffect(() => {
    if (query === '') lastQueries.delete(path);
    else lastQueries.set(path, query);
  }, [path, query]);
  useEffect(() => () => lastQueries.clear(), []);
}

/** Adds to `path` the filters and the page with which the user left it. */
export const asLastShown = (path: string): string => withQuery(path, {}, lastQueries.get(path));

export const tasksPath = (filter: Partial<Record<'metadata' | 'circuit' | 'version' | 'tree', string>>): string =>
  withQuery('/tasks', filter);
export const taskPath = (taskId: string): string => `/tasks/${encodeURIComponent(taskId)}`;
export const workerPath = (workerId: string): string => `/workers/${encodeURIComponent(workerId)}`;
export const treePath = (treeId: string): string => `/trees/${encodeURIComponent(treeId)}`;
export const circuitPath = (circuitId: string, version?: string): string =>
  `/circuits/${encodeURIComponent(circuitId)}${version === undefined ? '' : `?version=${version}`}`;

/** The page of the existing task that the last submission returned, until the user leaves it. A shared URL must not say this. */
let repeatedPath: string | undefined;
addEventListener('hashchange', () => {
  if (location.hash.slice(1).split('?')[0] !== repeatedPath) repeatedPath = undefined;
});

/** Returns the path of the task that a submission has returned, and records for `isRepeated` whether it is new. */
export function submittedPath({ task_id: taskId, created }: { task_id: string; created: boolean }): string {
  repeatedPath = created ? undefined : taskPath(taskId);
  return taskPath(taskId);
}

/** Returns whether the user has come to this task by a submission that created no task. */
export const isRepeated = (taskId: string): boolean => repeatedPath === taskPath(taskId);
