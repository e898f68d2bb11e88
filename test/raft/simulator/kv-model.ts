/** The sequential specification of the key-value store, for the linearizability checker. */
import { type KvCommand, valueAfter } from '../kv/index.ts';
import type { Model, Operation } from './linearizability.ts';

/** A client request: a write command or a read. */
export type KvInput = KvCommand | { readonly kind: 'get'; readonly key: string };
export type KvOperation = Operation<KvInput, string>;

/**
 * Model of one key. The state is the key's value, or '' if the key is missing. Keys are independent and are checked
 * separately.
 */
export const kvModel: Model<string, KvInput, string> = {
  initial: '',
  step: (value, input, output) => ({
    ok: output === undefined || output === value,
    state: input.kind === 'get' ? value : valueAfter(value, input),
  }),
  key: (value) => value,
  partition: (operations) => {
    const byKey = new Map<string, KvOperation[]>();
    for (const operation of operations) {
      const same = byKey.get(operation.input.key);
      if (same === undefined) byKey.set(operation.input.key, [operation]);
      else same.push(operation);
    }
    return [...byKey.values()];
  },
};
