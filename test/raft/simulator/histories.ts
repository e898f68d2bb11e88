/** A generator of random histories and brute-force reference checkers, for testing the linearizability checker. */

import { SeededRandom } from '../../support/seeded-random.ts';
import type { KvInput, KvOperation } from './kv-model.ts';
import type { Model, Operation } from './linearizability.ts';

export interface Shape {
  readonly seed: number;
  readonly operations: number;
  readonly clients: number;
  readonly keys: number;
  /** Fraction of writes with an unknown outcome, from 0 to 1. About half of those writes take effect. */
  readonly unknownFraction: number;
}

/**
 * Generates a linearizable history. Each completed operation takes effect at an instant between its call and return,
 * and operations of different clients may overlap. A client starts an operation only after its previous operation has
 * returned or was abandoned.
 */
export function sequentialHistory({ seed, operations, clients, keys, unknownFraction }: Shape): KvOperation[] {
  const random = new SeededRandom(seed);
  const below = (bound: number): number => random.below(bound);
  const happens = (probability: number): boolean => below(1_000) < 1_000 * probability;
  const values = new Map<string, string>();
  const freeAt = Array.from({ length: clients }, () => 0);
  const history: KvOperation[] = [];
  /** Writes with an unknown outcome that have yet to take effect. */
  let late: { readonly at: number; readonly input: KvInput }[] = [];
  const effect = (input: KvInput): string => {
    const before = values.get(input.key) ?? '';
    if (input.kind === 'put') values.set(input.key, input.value);
    if (input.kind === 'append') values.set(input.key, before + input.value);
    if (input.kind === 'delete') values.delete(input.key);
    return before;
  };
  let at = 0;
  for (let i = 0; i < operations; i += 1) {
    // Completed operations take effect at least 10 time units apart. Several can take effect between the call and the
    // return of another operation.
    const client = below(clients);
    const free = freeAt[client] ?? 0;
    at = Math.max(at + 10, free + 2);
    const call = Math.max(free + 1, at - below(40));
    const end = at + below(40);
    const input = inputForRoll(`k${below(keys)}`, String.fromCharCode(97 + (i % 26)), below(8));
    const isOfPast = (item: { readonly at: number }): boolean => item.at <= at;
    for (const { input: then } of late.filter(isOfPast)) effect(then);
    late = late.filter((item) => !isOfPast(item));
    if (input.kind !== 'get' && happens(unknownFraction)) {
      history.push({ client, input, output: undefined, call, return: Number.POSITIVE_INFINITY });
      if (happens(0.5)) late.push({ at: at + below(200), input });
      freeAt[client] = at;
    } else {
      history.push({ client, input, output: effect(input), call, return: end });
      freeAt[client] = end;
    }
  }
  return history;
}

function inputForRoll(key: string, value: string, roll: number): KvInput {
  if (roll < 4) return { kind: 'get', key };
  if (roll < 6) return { kind: 'append', key, value };
  return roll === 6 ? { kind: 'put', key, value } : { kind: 'delete', key };
}

/** Checks linearizability by trying every order. Operations with an unknown outcome may be omitted. */
export function hasOrder<State, Input, Output>(
  { initial, step }: Model<State, Input, Output>,
  operations: readonly Operation<Input, Output>[],
): boolean {
  const from = (state: State, left: readonly Operation<Input, Output>[]): boolean => {
    if (left.every((operation) => operation.return === Number.POSITIVE_INFINITY)) return true;
    return left.some((next) => {
      if (left.some((other) => other.return < next.call)) return false;
      const after = step(state, next.input, next.output);
      return (
        after.ok &&
        from(
          after.state,
          left.filter((other) => other !== next),
        )
      );
    });
  };
  return from(initial, operations);
}

/** Checks that `order` contains each completed operation once, respects real time and satisfies the model. */
export function isOrderOf<State, Input, Output>(
  { initial, step }: Model<State, Input, Output>,
  operations: readonly Operation<Input, Output>[],
  order: readonly Operation<Input, Output>[],
): boolean {
  const ordered = new Set(order);
  if (ordered.size !== order.length || order.some((operation) => !operations.includes(operation))) return false;
  const missing = operations.filter((operation) => !ordered.has(operation));
  if (missing.some((operation) => operation.return < Number.POSITIVE_INFINITY)) return false;
  let state = initial;
  return order.every((operation, i) => {
    const after = step(state, operation.input, operation.output);
    state = after.state;
    return after.ok && order.slice(i + 1).every((later) => later.return >= operation.call);
  });
}
