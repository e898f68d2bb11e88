/** Hooks through which the views read from the gateway and act on it. */
import { keepPreviousData, useQuery, useQueryClient } from '@tanstack/react-query';
import { createContext, useContext, useEffect, useRef, useState } from 'react';
import { type CallOptions, type Client, type GatewayHealth, type Identity, ZkraftError } from '../client/index.ts';
import { consoleError } from './errors.ts';
import { navigate } from './location.ts';

/** The client, and what the current API key may do with it. */
export interface Access {
  readonly client: Client;
  readonly identity: Identity;
  /** The latest diagnosis of the network. */
  readonly health: GatewayHealth | undefined;
  /** Returns whether the API key has a scope. The gateway enforces scopes; the console only hides what would fail. */
  can(scope: Identity['scopes'][number]): boolean;
  signOut(): void;
}

export const AccessContext = createContext<Access | undefined>(undefined);
export const useAccess = (): Access => useContext(AccessContext) as Access;

/** Polling intervals. A view stays far below the default rate limit, which it shares with the owner's programs. */
export const FAST_POLL_MS = 1_000;
export const POLL_MS = 2_500;
export const SLOW_POLL_MS = 10_000;
/** Time by which a poll may be late before its data counts as out of date. */
export const LATE_MS = 5_000;

export interface Reading<T> {
  /** Undefined also after an error that is no outage, as when the subject has been deleted. */
  readonly data: T | undefined;
  /** The data that was read last, from which a page can still take its title. */
  readonly lastData: T | undefined;
  readonly error: ZkraftError | undefined;
  /** The time at which `data` was read, if it may be out of date. */
  readonly staleSince: string | undefined;
  /** Whether `data` belongs to an earlier key, because the current one is still loading. */
  readonly isPrevious: boolean;
  retry(): void;
}

/**
 * Reads from the gateway, and again every `pollMs` while the page is visible. `key` must contain every value on which
 * `read` depends. The previous data stays available during an outage and while a new key is loading.
 */
export function useReading<T>(
  key: readonly unknown[],
  read: (client: Client, call: CallOptions) => Promise<T>,
  pollMs: number | false | ((data: T | undefined) => number | false),
): Reading<T> {
  const { client, health } = useAccess();
  const intervalOf = (data: T | undefined) => (typeof pollMs === 'function' ? pollMs(data) : pollMs);
  const query = useQuery({
    queryKey: key,
    queryFn: ({ signal }) => read(client, { signal, retriesMax: 0 }),
    placeholderData: keepPreviousData,
    refetchInterval({ state }) {
      if (!state.error) return intervalOf(state.data);
      // Other errors can end too: a worker returns, or a tree is created again under its name.
      return ZkraftError.from(state.error).retryable ? POLL_MS : intervalOf(state.data) && SLOW_POLL_MS;
    },
  });
  // A query without data clears its error during each retry. Keep the error, so that the view does not flicker.
  const lastError = useRef<ZkraftError>(undefined);
  if (query.error || (query.isSuccess && !query.isPlaceholderData))
    lastError.current = query.error ? consoleError(query.error) : undefined;
  // The data of the previous key has no time in this query.
  const readAtMs = useRef(0);
  readAtMs.current = query.dataUpdatedAt || readAtMs.current;
  // Each diagnosis renders the view again, so a request that hangs is noticed too.
  const isLate = Date.now() - readAtMs.current > (intervalOf(query.data) || Number.POSITIVE_INFINITY) + LATE_MS;
  const isStale = query.data !== undefined && (isLate || lastError.current !== undefined || health?.healthy === false);
  const staleSince = isStale ? new Date(readAtMs.current).toISOString() : undefined;
  const { data: lastData, isPlaceholderData: isPrevious } = query;
  const data = lastError.current?.retryable === false ? undefined : lastData;
  return { data, lastData, error: lastError.current, staleSince, isPrevious, retry: () => void query.refetch() };
}

/** Whether the enclosing `Loaded` shows data that may be out of date. */
export const StaleContext = createContext(false);

/** Returns whether figures that the leader reports, such as the queue, describe the present. If not, they are unknown. */
export function useIsLive(): boolean {
  const isStale = useContext(StaleContext);
  const errors = useAccess().health?.problems.filter(({ severity }) => severity === 'error');
  return !errors?.some(({ code }) => code === 'no_majority' || code === 'coordinator_no_database') && !isStale;
}

export const useCircuits = () => useReading(['circuits'], (client, call) => client.circuits(call), SLOW_POLL_MS);

/**
 * Returns the names of the trees by ID, and those of `wanted` that have been deleted. The list of trees has at most ten
 * pages. It is read until it has shown the `wanted` trees, and again only if they change.
 */
export function useTreeNames(wanted: readonly string[] | 'all') {
  async function read(client: Client, call: CallOptions) {
    const names: Record<string, string | null> = {};
    const unlisted = new Set(wanted === 'all' ? [] : wanted);
    let cursor: string | undefined;
    while (wanted === 'all' || unlisted.size > 0) {
      const page = await client.trees({ limit: 100, cursor, ...call });
      for (const { tree_id: treeId, name } of page.trees) {
        names[treeId] = name;
        unlisted.delete(treeId);
      }
      cursor = page.next_cursor;
      if (cursor === undefined) break;
    }
    return { names, deleted: [...unlisted] };
  }
  return useReading(['tree names', wanted], read, false).data;
}

export interface ActionProgress {
  readonly text: string;
  /** Completed fraction from 0 to 1, if known. */
  readonly fraction?: number;
  /** The error of a request that is being repeated. */
  readonly failure?: ZkraftError;
}

export interface ActionContext {
  readonly client: Client;
  /** Signal that aborts when the user cancels the action or leaves the view. */
  readonly signal: AbortSignal;
  report(progress: ActionProgress): void;
}

/** An action. If it resolves to a string, the console goes to that path. Otherwise it refreshes the current view. */
export type Action = (context: ActionContext) => unknown;

/** A function for each running action. The client does not say which of its calls waits for keys. */
const preparingListeners = new Set<(progress: string) => void>();

/** Tells the running actions how far the gateway is with generating the keys of a circuit. */
export function reportPreparing(progress: string): void {
  for (const listener of preparingListeners) listener(progress);
}

interface ActionState {
  readonly isRunning?: true;
  readonly progress?: ActionProgress;
  /** The progress of the key generation for which the action waits. */
  readonly preparing?: string;
  readonly error?: ZkraftError;
}

/** Runs one action at a time, and tracks its progress and its error. */
export function useAction() {
  const { client } = useAccess();
  const queries = useQueryClient();
  const running = useRef<AbortController>(undefined);
  const [state, setState] = useState<ActionState>({});
  useEffect(() => () => running.current?.abort(), []);

  async function run(action: Action): Promise<void> {
    if (running.current) return;
    running.current = new AbortController();
    const { signal } = running.current;
    setState({ isRunning: true });
    const onPreparing = (preparing: string): void => setState((current) => ({ ...current, preparing }));
    preparingListeners.add(onPreparing);
    try {
      const path = await action({ client, signal, report: (progress) => setState({ isRunning: true, progress }) });
      if (typeof path === 'string') navigate(path);
      else void queries.invalidateQueries();
      setState({});
    } catch (thrown) {
      setState(signal.aborted ? {} : { error: consoleError(thrown) });
      // An interrupted action, such as an import, may have taken effect in part.
      void queries.invalidateQueries();
    } finally {
      preparingListeners.delete(onPreparing);
      running.current = undefined;
    }
  }
  return { ...state, run, cancel: () => running.current?.abort(), dismiss: () => setState({}) };
}
