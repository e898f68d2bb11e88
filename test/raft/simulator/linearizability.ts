/**
 * Checks whether a history of concurrent operations is linearizable.
 *
 * This is Wing and Gong's search with Lowe's memoisation ("Testing for linearizability", 2017), as in Porcupine. The
 * search repeatedly "takes" an operation, that is, appends it to a candidate order. An operation is eligible only if no
 * remaining operation precedes it in real time. The search backtracks when the model allows no eligible operation. Each
 * combination of taken operations and model state is explored once. Independent parts of the history (partitions) are
 * searched separately.
 *
 * An operation with an unknown outcome may take effect at any time after its call, or never. Each such operation can
 * double the search space, so `maxSteps` limits the search.
 */
import { invariant, ZkraftError } from '../../../src/common/index.ts';
import { TakenSet, VisitedStates } from './visited-states.ts';

export interface Operation<Input, Output> {
  readonly client: number;
  readonly input: Input;
  /** The result, or `undefined` if unknown. An operation that returned took effect even if its result is unknown. */
  readonly output: Output | undefined;
  /**
   * Time at which the operation was called, on a clock shared by the whole history. Operation A precedes operation B
   * only if `A.return < B.call`. `return` is Infinity if the outcome is unknown.
   */
  readonly call: number;
  readonly return: number;
}

export interface Model<State, Input, Output> {
  readonly initial: State;
  /**
   * Returns whether `input` may produce `output` in `state`, and the next state. Must be a pure function. An undefined
   * `output` stands for any result.
   */
  step(state: State, input: Input, output: Output | undefined): { readonly ok: boolean; readonly state: State };
  /** Returns a string that uniquely identifies the state. */
  key(state: State): string;
  /** Splits a history into independent parts, each with its own state. */
  partition?(operations: readonly Operation<Input, Output>[]): readonly (readonly Operation<Input, Output>[])[];
}

export interface CheckOptions {
  /** Maximum number of search steps per partition before the verdict is `undecided`. Default: 1,000,000. */
  readonly maxSteps?: number;
}

/** The furthest point that an unsuccessful search reached. */
export interface Prefix<Input, Output> {
  /** The operations that the search had linearized at its furthest point, in linearization order. */
  readonly linearized: readonly Operation<Input, Output>[];
  /**
   * Operations that the search could not add to the order: first the operation that blocked the search, then the
   * remaining ones that were called before that operation returned.
   */
  readonly unplaced: readonly Operation<Input, Output>[];
}

export type HistoryVerdict<Input, Output> =
  | {
      readonly verdict: 'linearizable';
      readonly steps: number;
      /**
       * A valid order for each partition. An order includes an operation of unknown outcome only if that operation
       * changes the model state.
       */
      readonly orders: readonly (readonly Operation<Input, Output>[])[];
    }
  | ({ readonly verdict: 'violation'; readonly steps: number } & Prefix<Input, Output>)
  | ({ readonly verdict: 'undecided'; readonly steps: number } & Prefix<Input, Output>);

const MAX_STEPS = 1_000_000;

/** Checks a history against a model. Throws `invalid_request` if an operation returned before it was called. */
export function checkHistory<State, Input, Output>(
  model: Model<State, Input, Output>,
  operations: readonly Operation<Input, Output>[],
  { maxSteps = MAX_STEPS }: CheckOptions = {},
): HistoryVerdict<Input, Output> {
  const wrong = operations.find((operation) => !(operation.return >= operation.call));
  if (wrong !== undefined) {
    throw new ZkraftError('invalid_request', `an operation of client ${wrong.client} returned before it was called`);
  }
  const orders: (readonly Operation<Input, Output>[])[] = [];
  let steps = 0;
  let undecided: Prefix<Input, Output> | undefined;
  for (const part of model.partition?.(operations) ?? [operations]) {
    const found = new LinearizationSearch(model, part).run(maxSteps);
    steps += found.steps;
    if (found.verdict === 'violation') return { ...found, steps };
    if (found.verdict === 'undecided') undecided ??= { linearized: found.linearized, unplaced: found.unplaced };
    else orders.push(found.order);
  }
  if (undecided !== undefined) return { verdict: 'undecided', steps, ...undecided };
  return { verdict: 'linearizable', steps, orders };
}

interface Event {
  /** Index of the operation in call order. */
  readonly operation: number;
  readonly isReturn: boolean;
  readonly time: number;
  before: Event | undefined;
  after: Event | undefined;
}

type Found<Input, Output> =
  | { readonly verdict: 'linearizable'; readonly steps: number; readonly order: readonly Operation<Input, Output>[] }
  | ({ readonly verdict: 'violation'; readonly steps: number } & Prefix<Input, Output>)
  | ({ readonly verdict: 'undecided'; readonly steps: number } & Prefix<Input, Output>);

/**
 * A single-use search of one partition.
 *
 * Call and return events form a doubly linked list in time order. To add an operation to the candidate order, the
 * search unlinks the operation's events and restarts from the head of the list. Reaching a return event means that the
 * event's operation should already be in the order, so the search undoes the last addition and continues after the
 * undone operation's call.
 */
class LinearizationSearch<State, Input, Output> {
  readonly #model: Model<State, Input, Output>;
  readonly #operations: readonly Operation<Input, Output>[];
  readonly #head: Event = {
    operation: -1,
    isReturn: false,
    time: Number.NEGATIVE_INFINITY,
    before: undefined,
    after: undefined,
  };
  readonly #calls: Event[] = [];
  /** Return event of each operation, or `undefined` if the operation never returned. */
  readonly #returns: (Event | undefined)[] = [];
  readonly #taken: { readonly operation: number; readonly stateBefore: State }[] = [];
  readonly #takenSet: TakenSet;
  readonly #visited = new VisitedStates();
  /** Number of completed operations that are not in the candidate order yet. */
  #missing = 0;
  #state: State;
  #furthest: (Prefix<Input, Output> & { readonly time: number }) | undefined;

  constructor(model: Model<State, Input, Output>, operations: readonly Operation<Input, Output>[]) {
    this.#model = model;
    this.#state = model.initial;
    this.#operations = [...operations].sort((a, b) => a.call - b.call);
    this.#takenSet = new TakenSet(operations.length);
    const events: Event[] = [];
    this.#operations.forEach((operation, i) => {
      const call = { operation: i, isReturn: false, time: operation.call, before: undefined, after: undefined };
      this.#calls.push(call);
      events.push(call);
      const hasReturned = operation.return < Number.POSITIVE_INFINITY;
      const end = { operation: i, isReturn: true, time: operation.return, before: undefined, after: undefined };
      this.#returns.push(hasReturned ? end : undefined);
      if (!hasReturned) return;
      events.push(end);
      this.#missing += 1;
    });
    // On equal timestamps, calls sort before returns, which makes those operations concurrent.
    events.sort((a, b) => a.time - b.time || Number(a.isReturn) - Number(b.isReturn));
    let last = this.#head;
    for (const event of events) {
      last.after = event;
      event.before = last;
      last = event;
    }
  }

  run(maxSteps: number): Found<Input, Output> {
    let steps = 0;
    let event = this.#head.after;
    while (this.#missing > 0) {
      invariant(event !== undefined, 'an operation is missing, and its return is not in the list');
      if (event.isReturn) {
        this.#noteBlocked(event);
        const last = this.#backtrack();
        if (last === undefined) return { verdict: 'violation', steps, ...this.#prefix(event) };
        event = last.after;
      } else if (steps >= maxSteps) {
        return { verdict: 'undecided', steps, ...this.#prefix(event) };
      } else {
        steps += 1;
        event = this.#take(event.operation) ? this.#head.after : event.after;
      }
    }
    return { verdict: 'linearizable', steps, order: this.#order() };
  }

  /**
   * Appends the operation to the candidate order if the model allows the operation and the resulting search state has
   * not been visited. Skips an operation that never returned and would not change the model state. Returns whether the
   * operation was appended.
   */
  #take(operation: number): boolean {
    const { input, output } = this.#operation(operation);
    const { ok, state } = this.#model.step(this.#state, input, output);
    if (!ok) return false;
    const hasReturned = this.#returns[operation] !== undefined;
    const key = this.#model.key(state);
    // Skip an operation that never returned and does not change the state, because taking such an operation is
    // equivalent to omitting it.
    if (!hasReturned && key === this.#model.key(this.#state)) return false;
    this.#takenSet.toggle(operation);
    if (!this.#visited.add(this.#takenSet, key)) {
      this.#takenSet.toggle(operation);
      return false;
    }
    this.#taken.push({ operation, stateBefore: this.#state });
    this.#state = state;
    unlink(this.#calls[operation]);
    unlink(this.#returns[operation]);
    if (hasReturned) this.#missing -= 1;
    return true;
  }

  /**
   * Removes the last operation from the candidate order and returns that operation's call event, or `undefined` if the
   * order is empty.
   */
  #backtrack(): Event | undefined {
    const last = this.#taken.pop();
    if (last === undefined) return undefined;
    const { operation, stateBefore } = last;
    this.#state = stateBefore;
    this.#takenSet.toggle(operation);
    // Relink in reverse order of removal, so that each event's neighbour pointers are still valid.
    relink(this.#returns[operation]);
    relink(this.#calls[operation]);
    if (this.#returns[operation] !== undefined) this.#missing += 1;
    return this.#calls[operation];
  }

  /**
   * Records, for diagnostics, the furthest point that the search has reached: the latest return event, with ties broken
   * by the longer candidate order.
   */
  #noteBlocked(event: Event): void {
    const { time, linearized } = this.#furthest ?? { time: Number.NEGATIVE_INFINITY, linearized: [] };
    if (event.time < time || (event.time === time && this.#taken.length <= linearized.length)) return;
    this.#furthest = { time: event.time, ...this.#prefixAt(event) };
  }

  #prefix(event: Event): Prefix<Input, Output> {
    const { linearized, unplaced } = this.#furthest ?? this.#prefixAt(event);
    return { linearized, unplaced };
  }

  #prefixAt(blocked: Event): Prefix<Input, Output> {
    const unplaced = [this.#operation(blocked.operation)];
    for (let event = this.#head.after; event !== undefined && event !== blocked; event = event.after) {
      if (event.operation !== blocked.operation) unplaced.push(this.#operation(event.operation));
    }
    return { linearized: this.#order(), unplaced };
  }

  #order(): Operation<Input, Output>[] {
    return this.#taken.map(({ operation }) => this.#operation(operation));
  }

  #operation(at: number): Operation<Input, Output> {
    const operation = this.#operations[at];
    invariant(operation !== undefined, `there is no operation ${at}`);
    return operation;
  }
}

function unlink(event: Event | undefined): void {
  if (event === undefined) return;
  if (event.before !== undefined) event.before.after = event.after;
  if (event.after !== undefined) event.after.before = event.before;
}

function relink(event: Event | undefined): void {
  if (event === undefined) return;
  if (event.before !== undefined) event.before.after = event;
  if (event.after !== undefined) event.after.before = event;
}
