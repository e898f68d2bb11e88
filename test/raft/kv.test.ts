import assert from 'node:assert/strict';
import { afterEach, beforeEach, describe, it } from 'node:test';
import { ZkraftError } from '../../src/common/index.ts';
import { fc } from '../support/fast-check.ts';
import {
  decodeKvCommand,
  encodeKvCommand,
  KvClient,
  type KvClientOptions,
  type KvCommand,
  KvMachine,
  type KvReplica,
  withWriteId,
} from './kv/index.ts';
import { MemoryCluster } from './node/memory-cluster.ts';
import { eventually, virtualRuntime } from './node/virtual-time.ts';

const words = fc.string({ unit: 'grapheme', maxLength: 6 });
const keys = fc.constantFrom('a', 'b', 'c', '', 'ключ');
const commands: fc.Arbitrary<KvCommand> = fc.oneof(
  fc.record(
    { kind: fc.constantFrom('put' as const, 'append' as const), key: keys, value: words },
    { noNullPrototype: true },
  ),
  fc.record({ kind: fc.constant('delete' as const), key: keys }, { noNullPrototype: true }),
);

const applied = (machine: KvMachine, list: readonly KvCommand[]): string[] =>
  list.map((command, i) => machine.apply({ index: i + 1, term: 1, data: encodeKvCommand(command) }));

describe('key-value command encoding', () => {
  it('put, append and delete commands are unchanged by encoding and decoding', () => {
    fc.assert(fc.property(commands, (command) => assert.deepEqual(decodeKvCommand(encodeKvCommand(command)), command)));
    const marked: KvCommand = { kind: 'put', key: '\ufeffkey', value: '\ufeffvalue' };
    assert.deepEqual(decodeKvCommand(encodeKvCommand(marked)), marked);
  });

  it('decodeKvCommand returns undefined for malformed bytes instead of throwing', () => {
    for (const bytes of [
      [],
      [1],
      [1, 0, 0, 0],
      [0, 0, 0, 0, 0],
      [4, 0, 0, 0, 0],
      [1, 0, 0, 0, 1],
      [2, 255, 255, 255, 255],
    ])
      assert.equal(decodeKvCommand(Uint8Array.from(bytes)), undefined, String(bytes));
    assert.equal(decodeKvCommand(Uint8Array.of(3, 0, 0, 0, 1, 97, 98)), undefined, 'a deletion with a value');
    assert.equal(decodeKvCommand(Uint8Array.of(1, 0, 0, 0, 1, 0xff)), undefined, 'a key with invalid UTF-8');
    assert.equal(decodeKvCommand(Uint8Array.of(1, 0, 0, 0, 1, 97, 0xc3)), undefined, 'a value with invalid UTF-8');
    fc.assert(fc.property(fc.uint8Array({ maxLength: 12 }), (bytes) => void decodeKvCommand(bytes)));
  });

  it('encodeKvCommand rejects a key or value that contains an unpaired UTF-16 surrogate', () => {
    assert.throws(() => encodeKvCommand({ kind: 'put', key: 'k', value: '\ud800' }), { code: 'invalid_request' });
    assert.throws(() => encodeKvCommand({ kind: 'delete', key: '\udc00' }), { code: 'invalid_request' });
  });
});

describe('KvMachine', () => {
  it('KvMachine.apply returns the value that the key had before the command', () => {
    const machine = new KvMachine();
    const before = applied(machine, [
      { kind: 'append', key: 'k', value: 'a' },
      { kind: 'append', key: 'k', value: 'b' },
      { kind: 'put', key: 'k', value: 'c' },
      { kind: 'put', key: 'other', value: 'x' },
      { kind: 'delete', key: 'k' },
      { kind: 'delete', key: 'k' },
    ]);
    assert.deepEqual(before, ['', 'a', 'ab', '', 'c', '']);
    assert.deepEqual([machine.get('k'), machine.get('other'), machine.size], ['', 'x', 1]);
  });

  it('KvMachine applies a write with an ID at most once, also after a snapshot is restored', () => {
    const append = (machine: KvMachine, client: number, sequence: number, value: string): string => {
      const data = withWriteId({ client, sequence }, encodeKvCommand({ kind: 'append', key: 'k', value }));
      return machine.apply({ index: 1, term: 1, data });
    };
    const [machine, copy] = [new KvMachine(), new KvMachine()];
    assert.deepEqual([append(machine, 1, 1, 'a'), append(machine, 1, 3, 'b')], ['', 'a']);
    copy.restore(machine.snapshot());
    assert.equal(append(copy, 1, 3, 'b'), 'a', 'a repeated write returns its first result');
    append(copy, 1, 2, 'overtaken');
    append(copy, 2, 3, 'c');
    assert.equal(copy.get('k'), 'abc');
  });

  it('KvMachine ignores empty and malformed entries', () => {
    const machine = new KvMachine();
    applied(machine, [{ kind: 'put', key: 'k', value: 'v' }]);
    const hash = machine.hash();
    for (const data of [new Uint8Array(0), Uint8Array.of(9, 9, 9), Uint8Array.of(1, 255, 255, 255, 255, 1)])
      assert.equal(machine.apply({ index: 2, term: 1, data }), '');
    assert.equal(machine.hash(), hash);
  });

  it('KvMachine behaves like a Map, including after a snapshot is restored', () => {
    fc.assert(
      fc.property(fc.array(commands, { maxLength: 30 }), (list) => {
        const machine = new KvMachine();
        const model = new Map<string, string>();
        applied(machine, list).forEach((before, i) => {
          const command = list[i] as KvCommand;
          assert.equal(before, model.get(command.key) ?? '');
          if (command.kind === 'delete') model.delete(command.key);
          else model.set(command.key, command.kind === 'put' ? command.value : before + command.value);
        });
        const copy = new KvMachine();
        copy.restore(machine.snapshot());
        for (const key of [...model.keys(), 'never']) {
          assert.equal(machine.get(key), model.get(key) ?? '');
          assert.equal(copy.get(key), model.get(key) ?? '');
        }
        assert.deepEqual(copy.snapshot(), machine.snapshot());
        assert.equal(copy.size, model.size);
      }),
    );
  });

  it('KvMachine produces the same snapshot and hash for equal states with different histories', () => {
    const [first, second] = [new KvMachine(), new KvMachine()];
    applied(first, [
      { kind: 'put', key: 'b', value: '2' },
      { kind: 'put', key: 'a', value: '1' },
    ]);
    applied(second, [
      { kind: 'put', key: 'gone', value: 'x' },
      { kind: 'put', key: 'a', value: '' },
      { kind: 'append', key: 'a', value: '1' },
      { kind: 'put', key: 'b', value: '2' },
      { kind: 'delete', key: 'gone' },
    ]);
    assert.deepEqual(first.snapshot(), second.snapshot());
    assert.equal(first.hash(), second.hash());
    const before = first.hash();
    applied(first, [{ kind: 'append', key: 'b', value: '3' }]);
    assert.notEqual(first.hash(), before);
    first.restore(second.snapshot());
    assert.equal(first.hash(), before);
  });

  it('KvMachine rejects a malformed snapshot and keeps its state', () => {
    const machine = new KvMachine();
    applied(machine, [{ kind: 'put', key: 'k', value: 'value' }]);
    const valid = machine.snapshot();
    const bad = [valid.subarray(0, 4), valid.subarray(0, 7), valid.subarray(0, valid.length - 1)];
    bad.push(Uint8Array.of(...valid, 0), Uint8Array.of(2, ...valid.subarray(1)));
    for (const bytes of bad) assert.throws(() => machine.restore(bytes), { code: 'log_corrupt' }, String(bytes));
    assert.deepEqual(machine.snapshot(), valid);
  });
});

const createClient = (options: KvClientOptions) => new KvClient({ runtime: virtualRuntime, ...options });

describe('KvClient on a three-node cluster', () => {
  let fixture: MemoryCluster<KvMachine>;
  let client: KvClient;
  beforeEach(async () => {
    fixture = new MemoryCluster(() => new KvMachine());
    await fixture.cluster(['a', 'b', 'c']);
    client = createClient({ replicas: () => [...fixture.nodes.values()] });
  });
  afterEach(() => fixture.close());

  it('a client reads its own writes and those of another client, and all nodes reach the same state', async () => {
    const other = createClient({ replicas: () => [...fixture.nodes.values()].reverse() });
    assert.equal(await client.put('k', 'a'), '');
    assert.equal(await other.append('k', 'b'), 'a');
    assert.equal(await client.get('k'), 'ab');
    assert.equal(await other.delete('k'), 'ab');
    assert.equal(await client.get('k'), '');
    await Promise.all([client.append('k', '1'), client.append('k', '2'), client.append('k', '3')]);
    assert.equal(await other.get('k'), '123', 'operations run in call order');
    await eventually(() => new Set([...fixture.nodes.values()].map(({ machine }) => machine.hash())).size === 1);
  });

  it('an append command is applied exactly once if the leader is isolated after replicating the command but before answering the client', async () => {
    await client.append('k', 'before ');
    const old = await fixture.leader();
    // The entry reaches the followers, but their acknowledgements do not reach the leader.
    let sent = 0;
    fixture.network.filter = (message, from, to) => {
      if (from === old.name && message.type === 'append' && message.entries.length > 0) sent += 1;
      return !(to === old.name && message.type === 'append-response');
    };
    const append = client.append('k', 'once');
    await eventually(() => sent >= 2);
    fixture.network.isolate(old.name);
    assert.equal(await append, 'before ');
    fixture.network.filter = () => true;
    fixture.network.heal();
    assert.equal(await client.get('k'), 'before once');
    await eventually(() => [...fixture.nodes.values()].every(({ machine }) => machine.get('k') === 'before once'));
  });

  it('KvClient does not read stale data from an isolated leader', async () => {
    await client.put('k', 'old');
    const isolated = await fixture.leader();
    fixture.network.isolate(isolated.name);
    const others = [...fixture.nodes.values()].filter((first) => first !== isolated);
    await createClient({ replicas: () => others }).put('k', 'new');
    assert.equal(isolated.machine.get('k'), 'old');
    const behind = createClient({ replicas: () => [isolated], timeoutMs: 100 });
    await assert.rejects(behind.get('k'), { code: 'not_leader' });
    assert.equal(await createClient({ replicas: () => [isolated, ...others] }).get('k'), 'new');
  });
});

/**
 * Creates a stub replica. Each proposal takes the next item of `script`. If the item is an error, the proposal fails
 * with that error. If the item is `'apply'`, the replica applies the proposal.
 */
function scripted(script: (ZkraftError | 'apply')[]): KvReplica & { readonly machine: KvMachine } {
  const machine = new KvMachine();
  let index = 0;
  return {
    machine,
    node: {
      readIndex: async () => index,
      propose: async (data: Uint8Array) => {
        const next = script.shift();
        if (next instanceof ZkraftError) throw next;
        assert.ok(next === 'apply');
        index += 1;
        return { index, term: 1, result: machine.apply({ index, term: 1, data }) };
      },
    },
  };
}

const failed = (code: 'not_leader' | 'outcome_unknown' | 'invalid_request'): ZkraftError =>
  new ZkraftError(code, `scripted ${code}`);

describe('KvClient error handling', () => {
  it('on a timeout, KvClient reports outcome_unknown only if one of its attempts may have been applied', async () => {
    const dropped = scripted([failed('not_leader')]);
    await assert.rejects(createClient({ replicas: () => [dropped], timeoutMs: 0 }).put('k', 'v'), {
      code: 'not_leader',
    });
    const uncertain = scripted([failed('outcome_unknown'), ...Array.from({ length: 100 }, () => failed('not_leader'))]);
    await assert.rejects(createClient({ replicas: () => [uncertain], timeoutMs: 30, retryMs: 5 }).put('k', 'v'), {
      code: 'outcome_unknown',
    });
  });

  it('KvClient does not retry an invalid command, and still executes later commands', async () => {
    const replica = scripted([failed('invalid_request'), 'apply']);
    const client = createClient({ replicas: () => [replica] });
    await assert.rejects(client.put('k', 'too long'), { code: 'invalid_request' });
    await assert.rejects(client.put('k', '\ud800'), { code: 'invalid_request' });
    assert.equal(await client.put('k', 'v'), '');
  });
});
