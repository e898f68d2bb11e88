/**
 * Tests keys on disk that need several calls per section. Each key is an enlarged copy of a small key (see
 * support/tiled-key.ts) and gives the same proofs as that key.
 */
import assert from 'node:assert/strict';
import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import {
  MSM_NAMES,
  type PreparedCircuit,
  plannedBytes,
  proveGroth16,
  type WasmHost,
} from '../../../../src/prover/backends/wasm/index.ts';
import { verifyGroth16Reference } from '../../../../src/prover/bn254/index.ts';
import {
  G2_BYTES,
  g2ToMontgomery,
  openZkey,
  parseWtns,
  parseZkey,
  SCALAR_BYTES,
} from '../../../../src/prover/formats/index.ts';
import { circuitFromFiles, createProver } from '../../../../src/prover/index.ts';
import { openFile } from '../../../../src/prover/node/index.ts';
import { chainCase } from '../../../support/proof-cases.ts';
import { proveGroth16Reference } from '../../../support/reference-prover.ts';
import { scaled } from '../../../support/scale.ts';
import { temporaryDirectory } from '../../../support/temporary-directory.ts';
import { type Tiling, writeTiledKey } from '../../../support/tiled-key.ts';
import { twistPointOutsideG2 } from '../../../support/twist-point.ts';
import { fixedBlinding } from '../../../support/wasm-proofs.ts';
import { hostFixture } from './host-fixture.ts';

const dir = temporaryDirectory('large-keys');

const BLINDING = { r: 123n, s: 456n };
const small = await chainCase(20, 7n);
const expected = proveGroth16Reference(
  parseZkey(small.zkey, { level: 'header' }),
  parseWtns(small.wtns),
  BLINDING,
).proof;

/**
 * Writes a tiled key, and returns its path and witness. The values of the extra wires are truncated to 8 bits to make
 * proofs cheap.
 */
async function tiled(name: string, tiling: Tiling): Promise<{ path: string; wtns: Uint8Array }> {
  const paths = { zkey: join(dir, `${name}.zkey`), wtns: join(dir, `${name}.wtns`) };
  await writeTiledKey(small, tiling, paths);
  const wtns = new Uint8Array(fs.readFileSync(paths.wtns));
  for (let at = small.wtns.length; at < wtns.length; at += SCALAR_BYTES) wtns.fill(0, at + 1, at + SCALAR_BYTES);
  return { path: paths.zkey, wtns };
}

function prove(host: WasmHost, circuit: PreparedCircuit, wtns: Uint8Array): unknown {
  const { at } = host.allocate(circuit.proof.bytes);
  return proveGroth16(host.kernels, circuit, parseWtns(wtns), at, fixedBlinding(BLINDING));
}

const wide = await tiled('wide', { tiles: 8, wirePairs: 34_000 });

describe('large keys', () => {
  for (const isStreamed of [false, true]) {
    it(`a ${isStreamed ? 'streamed' : 'resident'} key that is loaded in several slices gives the reference proof`, async () => {
      const { host, use, calls } = await hostFixture({ tableBytesMax: isStreamed ? 0 : undefined });
      const file = openFile(wide.path, 'zkey');
      const { circuit, bytes } = await use('wide', file).ready;
      assert.ok(
        calls.some((call) => call.kind === 'read-points' && call.source.from > 0),
        'the fixture must exceed one slice',
      );
      assert.equal(bytes < file.length / 4, isStreamed, `the key occupies ${bytes} bytes`);
      assert.deepEqual(
        prove(host, { ...circuit, partPoints: Math.min(circuit.partPoints, 25_000) }, wide.wtns),
        expected,
      );
    });
  }

  it('a key is refused if the last point of its last B2 slice is off the curve or outside G2', async () => {
    const zkey = fs.readFileSync(wide.path);
    const { header, sections } = parseZkey(zkey, { level: 'header' });
    const { load } = await hostFixture();
    sections.b2.subarray(-G2_BYTES).fill(1);
    await assert.rejects(load('invalid', zkey), { code: 'key_refused', field: `B2[${header.wires - 1}]` });
    // The proof is split, and the prover has only the memory that it planned for the key and one proof.
    sections.b2.subarray(-G2_BYTES).set(g2ToMontgomery([twistPointOutsideG2()]));
    const circuit = await circuitFromFiles({ zkey });
    const memoryBytesMax = plannedBytes((await hostFixture()).host.plan(openZkey(zkey)));
    await using prover = await createProver({ threads: 3, memoryBytesMax });
    const wtns = wide.wtns.with(-SCALAR_BYTES, 1);
    const phases = new Set<string>();
    const proving = prover.proveWitness(circuit, wtns, { onProgress: (phase) => phases.add(phase) });
    await assert.rejects(proving, { code: 'key_refused', field: 'B2' });
    assert.ok(phases.has('prove'), 'only a split proof reports its progress');
  });

  it('when WasmHost loads a key, the number of bytes read and the number of calls grow at most linearly with the key size', async (t) => {
    const { mock } = t.mock.method(fs, 'readSync');
    syncBuiltinESMExports();
    t.after(() => {
      mock.restore();
      syncBuiltinESMExports();
    });
    const measure = async (tiles: number): Promise<{ passes: number; callsPerTile: number }> => {
      const file = openFile((await tiled(`tiles-${tiles}`, { tiles, wirePairs: 0 })).path, 'zkey');
      const { load, calls } = await hostFixture();
      mock.resetCalls();
      await load('key', file);
      const bytes = mock.calls.reduce((sum, { result = 0 }) => sum + result, 0);
      return { passes: bytes / file.length, callsPerTile: calls.length / tiles };
    };
    const [smaller, larger] = [await measure(256), await measure(scaled(1024, 8192))];
    assert.ok(
      larger.passes >= 0.99 && larger.passes < 1.1 * smaller.passes,
      `${smaller.passes} and ${larger.passes} passes`,
    );
    assert.ok(larger.callsPerTile <= smaller.callsPerTile);
  });

  it('precomputeIfDue does not start building the H table after a single proof, and never publishes a partly built table', async () => {
    const { path, wtns } = await tiled('gradual', { tiles: 128, wirePairs: 0 });
    const { host, use, calls } = await hostFixture();
    const key = await use('key', openFile(path, 'zkey')).ready;
    const plain = key.circuit;
    prove(host, plain, wtns);
    const h = MSM_NAMES.indexOf('h');
    const usagePerProof = Atomics.load(plain.usage, h);
    const { indicesAt, points } = plain.tables.h;
    const builtEntries = (): number =>
      calls.reduce((sum, call) => {
        const isOfH =
          call.kind === 'precompute' &&
          call.table.indicesAt >= indicesAt &&
          call.table.indicesAt < indicesAt + 4 * points;
        return isOfH ? sum + call.table.points : sum;
      }, 0);
    await key.precomputeIfDue();
    assert.equal(builtEntries(), 0);
    for (let proofs = 1; builtEntries() < points; proofs++) {
      assert.ok(proofs < 500, 'the table must be built eventually');
      assert.equal(key.circuit.tables.h.stored, 1);
      Atomics.add(plain.usage, h, usagePerProof);
      await key.precomputeIfDue();
    }
    assert.ok(key.circuit.tables.h.stored > 1);
    assert.deepEqual(prove(host, key.circuit, wtns), expected);
  });

  it('a key with a domain of more than 2^16 points gets no precomputed tables, however much it is used', async () => {
    const { path } = await tiled('wide', { tiles: 2 ** 17 / parseZkey(small.zkey).header.domainSize, wirePairs: 0 });
    const fixture = await hostFixture();
    const key = await fixture.use('key', openFile(path, 'zkey')).ready;
    const { circuit, bytes } = key;
    fixture.beforeCall = () => assert.fail('no table must be built');
    circuit.usage.fill(2n ** 40n);
    await key.precomputeIfDue();
    await key.precomputeAll();
    assert.deepEqual([circuit.domainSize, key.bytes], [2 ** 17, bytes]);
  });

  it('three threads compute a valid proof from a streamed key, and report the error if the key file then changes', async (t) => {
    const { path, wtns } = await tiled('threads', { tiles: 1024, wirePairs: 100 });
    const prover = await createProver({ backend: 'wasm', threads: 3, tableBytesMax: 1 << 20 });
    t.after(() => prover.close());
    const circuit = await circuitFromFiles({ zkey: path });
    const { proof, publicSignals } = await prover.proveWitness(circuit, wtns);
    assert.ok(verifyGroth16Reference(small.verificationKey, proof, publicSignals));
    fs.appendFileSync(path, 'x');
    await assert.rejects(prover.proveWitness(circuit, wtns), { code: 'file_invalid', field: 'zkey' });
  });
});
