/**
 * Typed calls to threads, and the thread's side of the protocol.
 *
 * A thread serves an object of handlers. The type of that object, `Calls`, gives callers the arguments and the result
 * of every kind of call. Arguments, results and events must support structured cloning.
 *
 * @example
 * const handlers = { add: ({ a, b }: { a: number; b: number }) => a + b };
 * export default serveCalls(() => handlers); // in the thread's entry module
 * const sum = await pool.run({ kind: 'add', a: 1, b: 2 }, options); // pool is a ThreadPool<typeof handlers>
 */
import { parentPort } from 'node:worker_threads';
import { invariant } from '../../common/core/index.ts';
import { type PackedError, packError } from './stacks.ts';

type ArgumentsOf<Handler> = Handler extends (args: infer Args, emit: never) => unknown ? Args : never;

/** A request to a thread: the name of a handler, and its arguments. */
export type Call<Calls, Kind extends keyof Calls = keyof Calls> = {
  [K in Kind]: { readonly kind: K } & ArgumentsOf<Calls[K]>;
}[Kind];

/** The value that the handler of the call `C` returns. */
export type CallResult<Calls, C extends { readonly kind: keyof Calls }> = Calls[C['kind']] extends (
  ...args: never[]
) => infer Result
  ? Awaited<Result>
  : never;

/** Runs a call on the calling thread. `emit` receives the handler's events. */
export async function handleCall<Calls, C extends Call<Calls>>(
  handlers: Partial<Calls>,
  call: C,
  emit: (event: never) => void = () => {},
): Promise<CallResult<Calls, C>> {
  const handler = handlers[call.kind];
  invariant(typeof handler === 'function', `this thread must have a handler for the call ${String(call.kind)}`);
  return await handler(call, emit);
}

/** The values of `Executor.share` by their IDs. */
export type SharedValues = ReadonlyMap<number, unknown>;

/** The message that a pool sends to a thread. The thread includes `id` in its events. */
export interface CallRequest<Calls> {
  readonly id: number;
  readonly call: Call<Calls>;
  /** ID of the newest shared value. A thread that lacks it responds with null, and the pool then adds `shared`. */
  readonly sharedId?: number | undefined;
  readonly shared?: SharedValues;
}

/** The ID of the shared value from which a thread creates its handlers. */
export const DATA_ID = -1;
/** The kind of a call that does nothing, and needs no handlers. */
export const PING = 'ping';

/**
 * The thread's response. `events` repeats all events that the handler emitted. The response uses a different message
 * port and may overtake those events, in which case the pool delivers the missing events from this list.
 */
export type CallResponse<Event> = ({ readonly ok: unknown } | { readonly error: PackedError }) & {
  readonly events?: readonly Event[];
};

/** The message that a thread posts to `parentPort` for each event. */
export interface CallEvent<Event> {
  readonly id: number;
  readonly event: Event;
}

/**
 * Returns the default export of a thread's entry module. `create` receives the value of `ThreadPool.setData` before the first
 * call, and a map that holds the shared values during each call.
 *
 * The returned function never throws, so that a rejection in the pool always means that the thread was lost. Its
 * response arrives in `ThreadPool.#onResponse` in src/prover/threads/thread-pool.ts.
 */
export function serveCalls<Calls, Data>(
  create: (data: Data, shared: SharedValues) => Calls | Promise<Calls>,
): (request: CallRequest<Calls>) => Promise<CallResponse<unknown> | null> {
  let handlers: Calls | Promise<Calls> | undefined;
  const shared = new Map<number, unknown>();
  return async ({ id, call, sharedId, shared: values = [] }) => {
    if (call.kind === PING) return { ok: undefined };
    for (const [key, value] of values) if (!shared.has(key)) shared.set(key, value);
    if (sharedId !== undefined && !shared.has(sharedId)) return null;
    const events: unknown[] = [];
    const emit = (event: unknown): void => {
      events.push(event);
      parentPort?.postMessage({ id, event } satisfies CallEvent<unknown>);
    };
    try {
      handlers ??= create(shared.get(DATA_ID) as Data, shared);
      return { ok: await handleCall<Calls, Call<Calls>>(await handlers, call, emit), events };
    } catch (error) {
      return { error: packError(error), events };
    }
  };
}
