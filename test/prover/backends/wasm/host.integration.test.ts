/** Tests how WasmHost loads, validates, retains and evicts keys, and when a loaded key gets precomputed tables. */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { R, sha256Hex } from '../../../../src/common/index.ts';
import { fits } from '../../../../src/prover/backends/policy.ts';
import {
  computeMsm,
  entireTable,
  type KeyUse,
  type LoadedKey,
  MSM_NAMES,
  type PreparedCircuit,
  plannedBytes,
  proveGroth16,
} from '../../../../src/prover/backends/wasm/index.ts';
import { G1 } from '../../../../src/prover/bn254/index.ts';
import {
  G1_BYTES,
  g2ToMontgomery,
  parseWtns,
  parseZkey,
  writeZkey,
  type ZkeySections,
} from '../../../../src/prover/formats/index.ts';
import { tableBytes } from '../../../../src/prover/msm/index.ts';
import { checkProvingKey } from '../../../../src/prover/setup/index.ts';
import { withDamagedB1 } from '../../../support/altered-points.ts';
import { withoutFolded } from '../../../support/folded-points.ts';
import { keyRequest } from '../../../support/key-request.ts';
import { chainCase } from '../../../support/proof-cases.ts';
import { twistPointOutsideG2 } from '../../../support/twist-point.ts';
import { fixedBlinding } from '../../../support/wasm-proofs.ts';
import { type HostFixture, hostFixture } from './host-fixture.ts';

const { zkey, wtns } = await chainCase(20, 7n);

/** Computes a proof with fixed blinding factors. */
function prove({ host }: HostFixture, circuit: PreparedCircuit): unknown {
  const area = host.allocate(circuit.proof.bytes);
  const proof = proveGroth16(host.kernels, circuit, parseWtns(wtns), area.at, fixedBlinding({ r: 5n, s: R / 3n }));
  host.free(area);
  return proof;
}

/** Delays the next call. `started` resolves when that call is waiting for `resume`. */
function holdNextCall(fixture: HostFixture): { started: Promise<void>; resume(): void } {
  let resume = (): void => {};
  const resumed = new Promise<void>((resolve) => (resume = resolve));
  const started = new Promise<void>((resolve) => {
    fixture.beforeCall = () => {
      fixture.beforeCall = () => {};
      resolve();
      return resumed;
    };
  });
  return { started, resume };
}

describe('WasmHost', () => {
  it('WasmHost evicts and frees the least recently used key when more than circuitsMax keys are loaded', async () => {
    const { host, load } = await hostFixture({ circuitsMax: 2 });
    await load('a', zkey);
    const keyBytes = host.usedBytes;
    const loaded: boolean[] = [];
    for (const digest of 'bacab') loaded.push(await load(digest, zkey));
    assert.deepEqual(loaded, [true, false, true, false, true]);
    assert.equal(host.usedBytes, 2 * keyBytes);
  });

  it('WasmHost keeps a key that a caller is waiting for, even if a key requested later is ready first', async () => {
    const fixture = await hostFixture();
    const { started, resume } = holdNextCall(fixture);
    const first = fixture.use('first', zkey);
    await started;
    await fixture.load('second', zkey);
    resume();
    assert.equal((await first.ready).bytes, fixture.host.usedBytes);
    assert.equal(await fixture.load('first', zkey), false);
  });

  it('WasmHost evicts only an idle key of another circuit, and never for an optional allocation', async () => {
    const memoryBytesMax = 32 << 20;
    const { host, use, load } = await hostFixture({ memoryBytesMax });
    const canEmpty = () => fits(memoryBytesMax, host.stateFor(keyRequest('other', zkey)).freeAfterEviction, 2 ** 32);
    const { ready, release } = use('key', zkey);
    await ready;
    host.evict(['other']);
    assert.equal(canEmpty(), false);
    await release();
    assert.equal(canEmpty(), true);
    host.evict(['key']);
    assert.equal(host.tryAllocate(memoryBytesMax), undefined);
    assert.equal(await load('key', zkey), false);
    host.evict(['other']);
    host.free(host.tryAllocate(memoryBytesMax) ?? assert.fail('the memory must be empty'));
    assert.equal(await load('key', zkey), true);
  });

  it('if one of two callers releases a key that is still loading, WasmHost continues the load and reports progress only to the other caller', async () => {
    const { use } = await hostFixture();
    const fractions: number[] = [];
    const first = use('key', zkey, () => assert.fail('unexpected progress after release'));
    const second = use('key', zkey, (fraction) => fractions.push(fraction));
    await first.release();
    await first.release();
    assert.equal(await first.ready, await second.ready);
    assert.ok(fractions.length > 1 && fractions.every((fraction, i) => fraction > (fractions[i - 1] ?? 0)));
    assert.equal(fractions.at(-1), 1);
  });

  it('if a key load is cancelled or fails at any call, WasmHost frees all memory of that load and can load the key again', async () => {
    const fixture = await hostFixture({ circuitsMax: 0 });
    const { host, calls } = fixture;
    await fixture.load('key', zkey);
    for (let last = calls.length; last >= 1; last--) {
      for (const fails of [false, true]) {
        calls.length = 0;
        let use: KeyUse | undefined;
        fixture.beforeCall = () => {
          if (calls.length !== last) return;
          if (fails) throw new Error('injected failure');
          use?.release();
        };
        use = fixture.use('key', zkey);
        // The first calls start before `use` returns.
        const started = Math.max(last, calls.length);
        if (!fails && calls.length >= last) use.release();
        const { ready } = use;
        if (fails) await assert.rejects(ready, /injected failure/);
        else {
          // A load that is cancelled during its final calls completes, and the host then frees the key.
          await ready.catch((error) => assert.equal(error.code, 'prover_aborted'));
          assert.ok(calls.length <= started, `${calls.length} calls started despite cancellation at call ${last}`);
        }
        assert.equal(host.usedBytes, 0, `call ${last}`);
      }
    }
    assert.equal(await fixture.load('key', zkey), true);
  });

  it('WasmHost keeps the memory of a cancelled key load until the running call ends, and a new load of the same key is unaffected', async () => {
    const fixture = await hostFixture();
    const { started, resume } = holdNextCall(fixture);
    const cancelled = fixture.use('key', zkey);
    await started;
    void cancelled.release();
    const key = await fixture.use('key', zkey).ready;
    assert.ok(fixture.host.usedBytes > key.bytes);
    resume();
    await assert.rejects(cancelled.ready, { code: 'prover_aborted' });
    assert.equal(fixture.host.usedBytes, key.bytes);
    assert.equal(await fixture.load('key', zkey), false);
  });

  it('WasmHost throws circuit_too_large before starting any call, and the error states a memory limit that suffices to load the key on 64 threads', async () => {
    const { host, use, calls } = await hostFixture({ memoryBytesMax: 1 << 16 });
    let neededMiB = 0;
    assert.throws(
      () => use('key', zkey),
      (error: NodeJS.ErrnoException) => {
        neededMiB = Number(/needs about (\d+) MiB/.exec(error.message)?.[1]);
        return error.code === 'circuit_too_large' && neededMiB > 0;
      },
    );
    await setImmediate();
    assert.deepEqual([calls.length, host.usedBytes], [0, 0]);
    const larger = await hostFixture({ memoryBytesMax: neededMiB * 2 ** 20 }, 64);
    prove(larger, (await larger.use('key', zkey).ready).circuit);
  });

  it('if folded points do not fit, WasmHost warns and computes the same proof from the standard sections', async () => {
    const roomy = await hostFixture({ tableBytesMax: 0 });
    const folded = (await roomy.use('key', zkey).ready).circuit;
    const warnings: string[] = [];
    const tight = await hostFixture({
      memoryBytesMax: plannedBytes(folded) - 1,
      onWarning: (message) => warnings.push(message),
    });
    const standard = (await tight.use('key', zkey).ready).circuit;
    assert.deepEqual([folded.key.isFolded, standard.key.isFolded], [true, false]);
    assert.deepEqual(prove(tight, standard), prove(roomy, folded));
    assert.match(warnings.join(), /folded points do not fit .* standard sections/);
  });

  it('a host that only validates keys loads one whose proof does not fit', async () => {
    const { plan } = (await hostFixture({ tableBytesMax: 0 })).use('key', withoutFolded(zkey));
    const memoryBytesMax = plannedBytes(plan) - 1;
    assert.equal(await (await hostFixture({ memoryBytesMax, isLoadOnly: true })).load('key', zkey), true);
    await assert.rejects((await hostFixture({ memoryBytesMax })).load('key', zkey), { code: 'circuit_too_large' });
  });

  it('loading and the full check together refuse a resident or streamed key with the same code and field as checkProvingKey [mutant:full-check-skips-b1] [mutant:full-check-skips-subgroup]', async () => {
    const standard = parseZkey(withoutFolded(zkey), { level: 'header' });
    const withLastBytes = (name: keyof ZkeySections, bytes: Uint8Array): Uint8Array => {
      const section = Buffer.concat([(standard.sections[name] as Uint8Array).subarray(0, -bytes.length), bytes]);
      return writeZkey({ ...standard, sections: { ...standard.sections, [name]: section } });
    };
    const fixtures = [await hostFixture(), await hostFixture({ tableBytesMax: 0 })];
    const errorOf = ({ use, check }: HostFixture, invalid: Uint8Array) => {
      const { ready, release } = use(sha256Hex(invalid), invalid);
      return ready
        .then(check)
        .then(
          () => assert.fail('the key must be refused'),
          (error) => error,
        )
        .finally(release);
    };
    for (const invalid of [
      ...(['a', 'b1', 'b2', 'c', 'h'] as const).map((name) => withLastBytes(name, Buffer.alloc(32, 1))),
      withLastBytes('h', Buffer.alloc(G1_BYTES)),
      withLastBytes('b2', g2ToMontgomery([twistPointOutsideG2()])),
      withLastBytes('coefficients', Buffer.alloc(32, 0xff)),
      ...['beta1', 'delta1'].map((name) =>
        writeZkey({ ...standard, header: { ...standard.header, [name]: G1.generator } }),
      ),
    ]) {
      const errors = await Promise.all(fixtures.map((fixture) => errorOf(fixture, invalid)));
      assert.deepEqual(errors[1], errors[0]);
      assert.throws(() => checkProvingKey(invalid), { code: errors[0].code, field: errors[0].field });
    }
  });
});

describe('the full check', () => {
  const checked = ({ calls }: HostFixture): string[] =>
    calls.flatMap((call) => (call.kind === 'check-points' ? call.source.name : []));

  it('loading neither reads B1 nor runs the check, and several callers run each of its steps once', async () => {
    const fixture = await hostFixture();
    const key = await fixture.use('key', zkey).ready;
    assert.doesNotMatch(JSON.stringify(fixture.calls, ['kind', 'source', 'sources', 'name']), /B1|check-points/);
    await Promise.all([fixture.check(key), fixture.check(key)]);
    await fixture.check(key);
    assert.deepEqual([checked(fixture), fixture.host.usedBytes], [['B2', 'B1'], key.bytes]);
  });

  it('a check that fails for another reason gives no verdict, and a refusal is final', async () => {
    const fixture = await hostFixture({}, 1);
    const damaged = withDamagedB1(zkey);
    const key = await fixture.use('key', damaged).ready;
    fixture.beforeCall = () => checked(fixture).length === 2 && Promise.reject(new Error('injected failure'));
    await assert.rejects(fixture.check(key), /injected failure/);
    assert.equal(await fixture.use('key', damaged).ready, key);
    for (let i = 0; i < 2; i++) await assert.rejects(fixture.check(key), { code: 'key_refused', field: 'B1[0]' });
    await assert.rejects(fixture.use('key', damaged).ready, { code: 'key_refused' });
    assert.deepEqual(checked(fixture), ['B2', 'B1', 'B1']);
  });

  it('if the caller that runs the check cancels, a waiting caller finishes it', async () => {
    const fixture = await hostFixture({}, 1);
    const key = await fixture.use('key', withDamagedB1(zkey)).ready;
    const { started, resume } = holdNextCall(fixture);
    const stop = new AbortController();
    const running = assert.rejects(fixture.check(key, stop.signal), { code: 'prover_aborted' });
    const impatient = fixture.check(key, stop.signal);
    const waiting = assert.rejects(fixture.check(key), { code: 'key_refused' });
    await started;
    stop.abort();
    await assert.rejects(impatient, { code: 'prover_aborted' });
    resume();
    await Promise.all([running, waiting]);
    assert.deepEqual(checked(fixture), ['B2', 'B1']);
  });

  it('the check stays within its scratch space, which a proof area can hold', async () => {
    const { host, use } = await hostFixture({}, 1);
    const key = await use('key', zkey).ready;
    const { checkBytes, proof } = key.circuit;
    const { at } = host.allocate(checkBytes + 4096);
    const guard = Buffer.from(host.kernels.memory.buffer, at + checkBytes, 4096).fill(0xa5);
    await key.check({ at, bytes: checkBytes });
    assert.ok(guard.every((byte) => byte === 0xa5));
    assert.ok(checkBytes <= proof.bytes);
  });
});

describe('precomputed tables', () => {
  /** Number of proofs within which the host must precompute each table that the proofs use. The limit is generous. */
  const PROOFS_MAX = 500;
  const precomputed = ({ circuit }: LoadedKey): string[] => MSM_NAMES.filter((name) => circuit.tables[name].stored > 1);

  /** Simulates repeating all earlier MSMs `times` times, and calls `precomputeIfDue` after each repetition. */
  async function repeatUsage(key: LoadedKey, times: number): Promise<void> {
    const { usage } = key.circuit;
    const once = [...usage];
    for (let i = 0; i < times; i++) {
      for (const [table, additions] of once.entries()) Atomics.add(usage, table, additions);
      await key.precomputeIfDue();
    }
  }

  it('precomputeIfDue builds no tables before the first proof and builds them after repeated use of the key, without changing the proof', async () => {
    const fixture = await hostFixture();
    const key = await fixture.use('key', zkey).ready;
    const { circuit: plain, bytes } = key;
    await key.precomputeIfDue();
    assert.deepEqual([precomputed(key), fixture.host.usedBytes], [[], bytes]);
    const expected = prove(fixture, plain);
    await repeatUsage(key, PROOFS_MAX);
    assert.deepEqual(precomputed(key), MSM_NAMES);
    assert.deepEqual(prove(fixture, key.circuit), expected);
    assert.deepEqual(prove(fixture, plain), expected, 'an earlier descriptor must remain valid');
    const entries = fixture.calls.reduce((sum, call) => sum + (call.kind === 'precompute' ? call.table.points : 0), 0);
    assert.equal(
      entries,
      MSM_NAMES.reduce((sum, name) => sum + plain.tables[name].points, 0),
      'each entry must be built once',
    );
  });

  it('precomputeIfDue skips a table that no MSM has used, or that was used only with zero scalars', async () => {
    const { host, use } = await hostFixture();
    const key = await use('key', zkey).ready;
    const { circuit } = key;
    const { at } = host.allocate(circuit.proof.bytes);
    const scalars = new Uint8Array(host.kernels.memory.buffer, at, 32 * circuit.wires).fill(0);
    const multiply = (name: 'a' | 'c') =>
      computeMsm(host.kernels, circuit, entireTable(circuit, name), at, at + circuit.proof.work);
    multiply('c');
    // The scalars are different, because equal ones would form a group, which needs no table.
    scalars.fill(0x17);
    for (let wire = 0; wire < circuit.wires; wire++) scalars[32 * wire] = wire;
    multiply('a');
    await repeatUsage(key, PROOFS_MAX);
    assert.deepEqual(precomputed(key), ['a']);
  });

  it('plain and precomputed tables together stay within tableBytesMax, and a streamed key gets no tables', async () => {
    for (const tableBytesMax of [0, 200_000, 300_000]) {
      const fixture = await hostFixture({ tableBytesMax });
      const key = await fixture.use('key', zkey).ready;
      const plain = key.circuit;
      prove(fixture, plain);
      await repeatUsage(key, PROOFS_MAX);
      await key.precomputeAll();
      assert.equal(precomputed(key).length > 0, tableBytesMax > 0);
      if (plain.isStreamed) continue;
      const tables = new Set([plain, key.circuit].flatMap((circuit) => Object.values(circuit.tables)));
      const bytes = [...tables].reduce((sum, table) => sum + tableBytes(fixture.host.kernels, table, table.points), 0);
      assert.ok(bytes <= tableBytesMax, `${bytes} bytes`);
    }
  });

  it('precomputeAll builds no tables while memory is scarce', async () => {
    const { host, use } = await hostFixture({ memoryBytesMax: 32 << 20 });
    const key = await use('key', zkey).ready;
    const area = host.allocate(30 << 20);
    await key.precomputeAll();
    assert.deepEqual(precomputed(key), []);
    host.free(area);
    await key.precomputeAll();
    assert.deepEqual(precomputed(key), MSM_NAMES);
  });

  it('a failed or cancelled precomputation publishes no table, and a later call completes the work', async () => {
    const fixture = await hostFixture();
    const key = await fixture.use('key', zkey).ready;
    const expected = prove(fixture, key.circuit);
    fixture.beforeCall = () => Promise.reject(new Error('injected failure'));
    await repeatUsage(key, PROOFS_MAX);
    await assert.rejects(key.precomputeAll(), /injected failure/);
    fixture.beforeCall = () => {};
    await assert.rejects(key.precomputeAll({ signal: AbortSignal.abort() }), { code: 'prover_aborted' });
    assert.deepEqual(precomputed(key), []);
    await Promise.all([key.precomputeAll(), key.precomputeAll()]);
    assert.deepEqual(precomputed(key), MSM_NAMES);
    assert.deepEqual(prove(fixture, key.circuit), expected);
    assert.equal(fixture.host.usedBytes, key.bytes);
  });

  it('the memory of an evicted key is freed only after its running precomputation has finished', async () => {
    const fixture = await hostFixture({ circuitsMax: 0 });
    const { ready, release } = fixture.use('key', zkey);
    const key = await ready;
    const { started, resume } = holdNextCall(fixture);
    const building = key.precomputeAll();
    await started;
    const { usedBytes } = fixture.host;
    release();
    assert.equal(fixture.host.usedBytes, usedBytes);
    resume();
    await building;
    assert.equal(fixture.host.usedBytes, 0);
  });
});
