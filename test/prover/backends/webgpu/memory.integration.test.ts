/** A card that is short of memory. Dawn's null backend computes nothing, but validates, and has 512 MiB. */
import assert from 'node:assert/strict';
import { after, afterEach, before, beforeEach, describe, it } from 'node:test';
import { openDawn } from '../../../../src/prover/backends/webgpu/device/adapter.ts';
import { type Gpu, productsShader } from '../../../../src/prover/backends/webgpu/device/index.ts';
import { ResidentKeys } from '../../../../src/prover/backends/webgpu/groth16/resident-key.ts';
import { G1_BYTES, parseZkey } from '../../../../src/prover/formats/index.ts';
import { singlePartySetup } from '../../../../src/prover/setup/index.ts';
import { chainCircuit } from '../../../support/chain-circuit.ts';
import { isCodedError } from '../../../support/coded-errors.ts';

const CARD_BYTES = 2 ** 29;
const TUNING = { limbBits: 32, productsPerSecond: 1e12 } as const;
const OUT_OF_MEMORY = isCodedError('backend_unavailable', /out of memory/);

describe('GPU memory', () => {
  let gpu: Gpu;
  let zkey: Uint8Array;
  let keys: ResidentKeys;
  const live = new Set<GPUBuffer>();
  let peakBytes = 0;
  /** The size of the key's tables, and the most memory that its load takes, on an empty card. */
  let full: { tableBytes: number; loadBytes: number };

  const usedBytes = (): number => [...live].reduce((sum, { size }) => sum + size, 0);
  const witnesses = (count: number) => new Uint8Array(count * 32 * parseZkey(zkey, { level: 'header' }).header.wires);

  /** Occupies memory as another program would, and returns a function that frees it. */
  function leaveFree(bytes: number): () => void {
    const size = 256 * Math.floor((CARD_BYTES - usedBytes() - bytes) / 4 / 256);
    const buffers = Array.from({ length: 4 }, () => gpu.buffer(size));
    return () => {
      for (const buffer of buffers) buffer.destroy();
    };
  }

  before(async () => {
    ({ zkey } = await singlePartySetup(chainCircuit(500).r1cs, { threads: 1 }));
    gpu = await openDawn(['backend=null']);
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
    keys = new ResidentKeys(gpu, TUNING);
    await keys.load('key', zkey);
    full = { tableBytes: keys.report.bytes, loadBytes: peakBytes };
  });
  beforeEach(() => {
    for (const buffer of live) buffer.destroy();
    keys = new ResidentKeys(gpu, TUNING);
    peakBytes = 0;
  });
  // No test leaves an error for the next call.
  afterEach(() => gpu.run([]));
  after(() => gpu.close());

  it('a key that exceeds the limits evicts another before it allocates its tables', async () => {
    keys = new ResidentKeys(gpu, TUNING, { keysMax: 1, bytesMax: 2 ** 31 });
    for (const digest of ['old', 'new']) await keys.load(digest, zkey);
    assert.deepEqual(keys.report.digests, ['new']);
    assert.equal(peakBytes, full.loadBytes);
  });

  it('a load that finds no memory evicts the least recently used key, and keeps its tables whole', async () => {
    for (const digest of ['used', 'idle']) await keys.load(digest, zkey);
    keys.get('used');
    leaveFree(full.loadBytes - full.tableBytes / 2);
    await keys.load('new', zkey);
    assert.deepEqual(keys.report, { digests: ['used', 'new'], bytes: 2 * full.tableBytes });
  });

  it('a key that does not fit alone gets smaller tables', async () => {
    leaveFree(0.75 * full.loadBytes);
    await keys.load('key', zkey);
    assert.ok(keys.report.bytes < 0.6 * full.tableBytes);
    assert.equal((await keys.computeMsms('key', witnesses(1)))?.a.length, G1_BYTES);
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
    assert.equal((await keys.computeMsms('key', witnesses(101)))?.a.length, 101 * G1_BYTES);
    assert.deepEqual(keys.report, { digests: ['key'], bytes: full.tableBytes });
  });

  it('tables that leave no room for one proof are dropped, and are smaller after the next load', async () => {
    await keys.load('key', zkey);
    const free = leaveFree(4_096);
    assert.equal(await keys.computeMsms('key', witnesses(2)), undefined);
    free();
    await keys.load('key', zkey);
    assert.ok(keys.report.bytes < 0.6 * full.tableBytes);
  });

  it('a call that fails at any allocation frees its buffers, and does not fail the next call', async () => {
    await keys.load('key', zkey);
    const key = keys.get('key') ?? assert.fail();
    const buffers = live.size;
    for (let bytes = 1_024; bytes < 2 ** 20; bytes *= 2) {
      const free = leaveFree(bytes);
      await assert.rejects(key.computeMsms(witnesses(4)), OUT_OF_MEMORY);
      free();
      assert.equal(live.size, buffers);
      await key.computeMsms(witnesses(4));
    }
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
    const compile = () => gpu.operation(() => gpu.kernel(productsShader(32)));
    for (let bytes = usedBytes(); bytes < CARD_BYTES; bytes += 4) gpu.buffer(4);
    await gpu.run([]).catch(() => undefined);
    await assert.rejects(compile(), OUT_OF_MEMORY);
    free();
    await compile();
  });
});
