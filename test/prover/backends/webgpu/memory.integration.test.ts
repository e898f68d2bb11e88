/** A card that is short of memory. Dawn's null backend computes nothing, but validates, and has 512 MiB. */
import assert from 'node:assert/strict';
import { after, afterEach, before, beforeEach, describe, it } from 'node:test';
import { openDawn } from '../../../../src/prover/backends/webgpu/device/adapter.ts';
import type { Gpu } from '../../../../src/prover/backends/webgpu/device/index.ts';
import { MSM_RESULT_BYTES } from '../../../../src/prover/backends/webgpu/groth16/msm-result.ts';
import { ResidentKeys } from '../../../../src/prover/backends/webgpu/groth16/resident-keys.ts';
import { FORMS } from '../../../../src/prover/backends/webgpu/wgsl/index.ts';
import { forEachThread, shader } from '../../../../src/prover/backends/webgpu/wgsl/shader.ts';
import { openZkey, type ZkeyFile } from '../../../../src/prover/formats/index.ts';
import { singlePartySetup } from '../../../../src/prover/setup/index.ts';
import { chainCircuit } from '../../../support/chain-circuit.ts';
import { isCodedError } from '../../../support/coded-errors.ts';

const WITNESSES_BYTES = 2 ** 25;
/** What the witnesses leave of the card. */
const CARD_BYTES = 2 ** 29 - WITNESSES_BYTES;
const FORM = FORMS.interpreted;
const OUT_OF_MEMORY = isCodedError('backend_unavailable', /out of memory/);

describe('GPU memory', () => {
  let gpu: Gpu;
  let zkey: ZkeyFile;
  let witnesses: GPUBuffer;
  let keys: ResidentKeys;
  const live = new Set<GPUBuffer>();
  let peakBytes = 0;
  /** The size of the key's tables, and the most memory that its load takes, on an empty card. */
  let full: { tableBytes: number; loadBytes: number };

  const usedBytes = (): number => [...live].reduce((sum, { size }) => sum + size, 0);
  /** Returns the number of results, or undefined if the key must be loaded. */
  async function compute(count: number): Promise<number | undefined> {
    const read = await keys.submit('key', { buffer: witnesses, chains: [count] });
    return read && (await read()).length / MSM_RESULT_BYTES;
  }

  /** Occupies memory as another program would, and returns a function that frees it. */
  function leaveFree(bytes: number): () => void {
    const size = 256 * Math.floor((CARD_BYTES - usedBytes() - bytes) / 4 / 256);
    const buffers = Array.from({ length: 4 }, () => gpu.buffer(size));
    return () => {
      for (const buffer of buffers) buffer.destroy();
    };
  }

  before(async () => {
    zkey = openZkey((await singlePartySetup(chainCircuit(500).r1cs, { threads: 1 })).zkey);
    gpu = await openDawn(['backend=null']);
    gpu.productsPerSecond = 1e12;
    witnesses = gpu.buffer(WITNESSES_BYTES);
    const createBuffer = gpu.device.createBuffer.bind(gpu.device);
    gpu.device.createBuffer = (descriptor) => {
      const buffer = createBuffer(descriptor);
      const destroy = buffer.destroy.bind(buffer);
      buffer.destroy = () => {
        live.delete(buffer);
        destroy();
      };
      live.add(buffer);
      peakBytes = Math.max(peakBytes, usedBytes());
      return buffer;
    };
    keys = new ResidentKeys(gpu, FORM);
    await keys.load('key', zkey);
    full = { tableBytes: keys.report.bytes, loadBytes: peakBytes };
  });
  beforeEach(() => {
    for (const buffer of live) buffer.destroy();
    keys = new ResidentKeys(gpu, FORM);
    peakBytes = 0;
  });
  // No test leaves an error for the next call.
  afterEach(() => gpu.run([]));
  after(() => gpu.close());

  it('a key that exceeds the limits evicts another before it allocates its tables', async () => {
    keys = new ResidentKeys(gpu, FORM, 2.5 * full.tableBytes);
    for (const digest of ['old', 'new']) await keys.load(digest, zkey);
    assert.deepEqual(keys.report.digests, ['new']);
    assert.equal(peakBytes, full.loadBytes);
  });

  it('a load that finds no memory evicts the least recently used key, and keeps its tables whole', async () => {
    for (const digest of ['used', 'idle']) await keys.load(digest, zkey);
    keys.has('used');
    leaveFree(full.loadBytes - full.tableBytes / 2);
    await keys.load('new', zkey);
    assert.deepEqual(keys.report, { digests: ['used', 'new'], bytes: 2 * full.tableBytes });
  });

  it('a key that does not fit alone gets smaller tables', async () => {
    leaveFree(0.75 * full.loadBytes);
    await keys.load('key', zkey);
    assert.ok(keys.report.bytes < 0.6 * full.tableBytes);
    assert.equal(await compute(1), 1);
  });

  it('a key that cannot fit leaves no buffer, and gets whole tables once memory is free', async () => {
    const free = leaveFree(full.loadBytes / 50);
    await assert.rejects(keys.load('key', zkey), OUT_OF_MEMORY);
    free();
    assert.equal(live.size, 0);
    await keys.load('key', zkey);
    assert.equal(keys.report.bytes, full.tableBytes);
  });

  it('a call that finds no memory evicts the other keys, and then takes fewer proofs at a time', async () => {
    for (const digest of ['key', 'idle']) await keys.load(digest, zkey);
    leaveFree(full.tableBytes);
    assert.equal(await compute(101), 101);
    assert.deepEqual(keys.report, { digests: ['key'], bytes: full.tableBytes });
  });

  it('tables that leave no room for one proof are dropped, and are smaller after the next load', async () => {
    await keys.load('key', zkey);
    const free = leaveFree(4_096);
    assert.equal(await compute(2), undefined);
    free();
    await keys.load('key', zkey);
    assert.ok(keys.report.bytes < 0.6 * full.tableBytes);
  });

  it('a call that is cancelled or finds no memory frees its buffers, and does not fail the next call', async () => {
    await keys.load('key', zkey);
    const buffers = live.size;
    await assert.rejects(keys.submit('key', { buffer: witnesses, chains: [4] }, AbortSignal.abort()));
    assert.equal(live.size, buffers);
    for (let bytes = 1_024; bytes < 2 ** 22; bytes *= 4) {
      const free = leaveFree(bytes);
      await compute(4).catch(OUT_OF_MEMORY);
      free();
      await keys.load('key', zkey);
      assert.equal(await compute(4), 4);
    }
  });

  it('the keys and the working buffers stay within the memory setting', async () => {
    const bytesMax = 2 ** 23;
    keys = new ResidentKeys(gpu, FORM, bytesMax);
    for (const digest of ['a', 'b', 'c', 'key']) await keys.load(digest, zkey);
    assert.equal(await compute(200), 200);
    assert.ok(usedBytes() > bytesMax / 2 && usedBytes() <= bytesMax, `${usedBytes()} bytes`);
  });

  it('a call of 1,024 proofs reads back once, and a later call allocates no working buffer', async (t) => {
    await keys.load('key', zkey);
    await compute(1_024);
    const [maps, allocations] = [t.mock.method(GPUBuffer.prototype, 'mapAsync'), t.mock.method(gpu, 'buffer')];
    assert.equal(await compute(1_024), 1_024);
    assert.deepEqual([maps.mock.callCount(), allocations.mock.callCount()], [1, 0]);
  });

  it('an operation fails if a buffer that it has not used yet found no memory', async () => {
    leaveFree(4_096);
    await assert.rejects(
      gpu.operation(async () => gpu.buffer(2 ** 20)),
      OUT_OF_MEMORY,
    );
  });

  it('a shader that found no memory is compiled again later', async () => {
    const free = leaveFree(0);
    const compile = () =>
      gpu.operation(() =>
        gpu.kernel(
          shader({ name: 'empty', buffers: [{ name: 'words', type: 'array<u32>' }], body: forEachThread('') }),
        ),
      );
    for (let bytes = usedBytes(); bytes < CARD_BYTES; bytes += 4) gpu.buffer(4);
    await gpu.run([]).catch(() => undefined);
    await assert.rejects(compile(), OUT_OF_MEMORY);
    free();
    await compile();
  });
});
