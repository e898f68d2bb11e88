import assert from 'node:assert/strict';
import { chmod, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { before, describe, it } from 'node:test';
import { sha256Hex } from '../../../src/common/index.ts';
import { runFileCheck } from '../../../src/prover/artifacts/check.ts';
import {
  type ArtifactStore,
  type CircuitArtifacts,
  type CircuitManifest,
  createProver,
  encodeManifest,
  loadCircuit,
  openDirectoryArtifacts,
  type PinnedCircuit,
  publishCircuit,
  setUpCircuit,
} from '../../../src/prover/internal.ts';
import { isCodedError } from '../../support/coded-errors.ts';
import { cachedCompile, merkleSource, SQUARE_CIRCUIT } from '../../support/compiled-circuits.ts';
import { closeSnarkjs, smallPtau } from '../../support/snarkjs-oracle.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

const text = (value: string): Uint8Array => new TextEncoder().encode(value);

async function freshStore(): Promise<{ dir: string; store: ArtifactStore }> {
  const dir = temporaryDirectory('artifacts');
  return { dir, store: await openDirectoryArtifacts(dir) };
}

describe('circuit setup', () => {
  let store: ArtifactStore;
  let pinned: PinnedCircuit;
  const seen: [string, number][] = [];

  before(async () => {
    ({ store } = await freshStore());
    const { created, ...rest } = await setUpCircuit({
      circuitId: 'merkle-2',
      artifacts: store,
      onProgress: (stage, fraction) => seen.push([stage, fraction]),
    });
    assert.equal(created, true);
    pinned = rest;
  });

  it('setUpCircuit reports every stage in order with monotonic progress', () => {
    assert.deepEqual([...new Set(seen.map(([stage]) => stage))], ['compile', 'key', 'check', 'store', 'done']);
    const fractions = seen.map(([, fraction]) => fraction);
    assert.deepEqual(
      fractions,
      [...fractions].sort((a, b) => a - b),
    );
    assert.equal(seen.at(-1)?.[1], 1);
  });

  it("setUpCircuit writes a manifest that describes the circuit's files and records a single-party trusted setup", async () => {
    const { manifest } = pinned;
    assert.equal(manifest.trustedSetup, 'single-party');
    assert.equal(manifest.setupCheck, 'made-here');
    assert.equal(manifest.constraints, 242 * 2 + 2);
    assert.deepEqual(manifest.publicSignals, ['root', 'externalHash']);
    for (const file of Object.values(manifest.files)) assert.equal(await store.blobs.size(file.digest), file.bytes);
    assert.equal(sha256Hex(encodeManifest(manifest)), pinned.digest);
  });

  it('setUpCircuit records whether it recognized the ptau file', async () => {
    const { dir, store: artifacts } = await freshStore();
    const ptauPath = join(dir, 'powersOfTau28_hez_final_08.ptau');
    await writeFile(ptauPath, await smallPtau(4).finally(closeSnarkjs));
    const source = await cachedCompile(SQUARE_CIRCUIT);
    const { manifest } = await setUpCircuit({ circuitId: 'square', source, artifacts, ptauPath, threads: 0 });
    assert.deepEqual([manifest.ptauFile, pinned.manifest.ptauFile], ['unrecognized', undefined]);
  });

  it('setUpCircuit returns a circuit that is already set up without compiling it or generating keys again', async () => {
    const stages: string[] = [];
    const again = await setUpCircuit({
      circuitId: 'merkle-2',
      artifacts: store,
      onProgress: (stage) => stages.push(stage),
    });
    assert.equal(again.created, false);
    assert.equal(again.digest, pinned.digest);
    assert.deepEqual(stages, ['done']);
  });

  it('setUpCircuit fails, instead of generating new keys, if the zkey of an existing circuit is missing', async () => {
    const { digest } = pinned.manifest.files.zkey;
    const blobs = Object.create(store.blobs, { has: { value: async (one: string) => one !== digest } });
    await assert.rejects(
      setUpCircuit({ circuitId: 'merkle-2', artifacts: { circuits: store.circuits, blobs } }),
      isCodedError('artifact_not_found', /the zkey file of merkle-2 is missing.*another --data-dir/),
    );
  });

  it('loadCircuit accepts a circuit ID, a manifest digest or a pinned circuit', async () => {
    const circuits = await Promise.all([pinned, 'merkle-2', pinned.digest].map((which) => loadCircuit(store, which)));
    for (const circuit of circuits) {
      assert.equal(circuit.digest, pinned.digest);
      assert.equal(circuit.circuitId, 'merkle-2');
      assert.equal(circuit.wireMap?.depth, 2);
      assert.equal(circuit.verificationKey.nPublic, 2);
    }
    await assert.rejects(loadCircuit(store, 'merkle-3'), isCodedError('circuit_not_found', /zkraft setup/));
    await assert.rejects(loadCircuit(store, '0'.repeat(64)), isCodedError('artifact_not_found'));
  });

  it('publishCircuit copies every file of a circuit to another store', async () => {
    const { store: other } = await freshStore();
    assert.equal((await publishCircuit(store, other, 'merkle-2')).digest, pinned.digest);
    for (const file of Object.values(pinned.manifest.files))
      assert.equal((await other.blobs.get(file.digest)).length, file.bytes);
  });

  it('loadCircuit rejects a mismatched verification key, wire count, file size or wasm file', async () => {
    const { store: other } = await freshStore();
    await publishCircuit(store, other, 'merkle-2');
    const key = JSON.parse(new TextDecoder().decode(await store.blobs.get(pinned.manifest.files.vkey.digest))) as {
      IC: unknown[];
    };
    const swapped = text(JSON.stringify({ ...key, IC: [key.IC[1], key.IC[0], key.IC[2]] }));
    const load = async (change: Partial<CircuitManifest>): Promise<unknown> =>
      loadCircuit(other, await other.blobs.put(encodeManifest({ ...pinned.manifest, ...change })));
    const vkey = { digest: await other.blobs.put(swapped), bytes: swapped.length };
    await assert.rejects(load({ files: { ...pinned.manifest.files, vkey } }), isCodedError('key_refused', /IC/));
    await assert.rejects(load({ wires: 5 }), isCodedError('artifact_corrupt', /declares 5 wires/));
    const zkey = { ...pinned.manifest.files.zkey, bytes: 7 };
    await assert.rejects(
      load({ files: { ...pinned.manifest.files, zkey } }),
      isCodedError('artifact_corrupt', /not 7/),
    );
    const wasm = pinned.manifest.files.zkey;
    await assert.rejects(load({ files: { ...pinned.manifest.files, wasm } }), isCodedError('circuit_wasm_invalid'));
  });

  it('loadCircuit builds a wire map only from wire names that match the witness calculator', async () => {
    const { store: other } = await freshStore();
    await publishCircuit(store, other, 'merkle-2');
    const { wireNames, ...rest } = pinned.manifest.files;
    assert.ok(wireNames);
    const names = new TextDecoder().decode(await other.blobs.get(wireNames.digest));
    const load = async (files: CircuitManifest['files']): Promise<CircuitArtifacts> =>
      loadCircuit(other, await other.blobs.put(encodeManifest({ ...pinned.manifest, files })));
    const renamed = async (changed: string): Promise<CircuitArtifacts> => {
      const bytes = text(changed);
      return load({ ...rest, wireNames: { digest: await other.blobs.put(bytes), bytes: bytes.length } });
    };
    assert.equal((await load(rest)).wireMap, undefined, 'a circuit without wire names has no wire map');
    // An unrecognized wire name is not an error, because another circom version may optimize away different signals.
    assert.equal((await renamed(names.replace('.left\n', '.middle\n'))).wireMap, undefined);
    const lines = names.split('\n');
    const swapped = lines.with(20, lines[21] as string).with(21, lines[20] as string);
    await assert.rejects(renamed(swapped.join('\n')), { code: 'artifact_corrupt', message: /the witnesses differ/ });
    // Check the remaining cases on this thread, to avoid starting a new thread for each case.
    const [zkey, wasm] = [await other.blobs.get(rest.zkey.digest), await other.blobs.get(rest.wasm?.digest ?? '')];
    for (const [changed, message] of [
      [lines.toSpliced(20, 1).join('\n'), /490 names for 491 wires/],
      [names.replace('one', 'two'), /wire 0/],
      [names.slice(0, -1), /last line is truncated/],
      [names.replace('names 1', 'names 2'), /does not begin/],
      [names.replace('main.leaf', ''), /the name of wire 3 is malformed/],
    ] as const) {
      await assert.rejects(
        runFileCheck({
          zkey,
          wasm,
          wireNames: { circuitId: 'merkle-2', names: text(changed) },
        }),
        isCodedError('artifact_corrupt', message),
      );
    }
  });

  it('loadCircuit rejects a corrupt stored file', async () => {
    const { dir: otherDir, store: other } = await freshStore();
    await publishCircuit(store, other, 'merkle-2');
    const { digest } = pinned.manifest.files.zkey;
    const path = join(otherDir, 'blobs', digest.slice(0, 2), digest);
    const bytes = await readFile(path);
    bytes[bytes.length >> 1] = (bytes[bytes.length >> 1] as number) ^ 1;
    await chmod(path, 0o600);
    await writeFile(path, bytes);
    await assert.rejects(loadCircuit(other, 'merkle-2'), isCodedError('artifact_corrupt'));
  });

  it('setUpCircuit accepts a custom circuit, and writes a manifest that lists the outputs before the public inputs', async () => {
    const { store: other } = await freshStore();
    const circom = {
      text: `pragma circom 2.1.6;
template Main() { signal input b; signal input a; signal output out[2]; out[0] <== a * b; out[1] <== a * a; }
component main {public [b]} = Main();`,
    };
    const { manifest, digest } = await setUpCircuit({
      circuitId: 'mine',
      source: { circom },
      artifacts: other,
      threads: 0,
    });
    assert.deepEqual(manifest.publicSignals, ['out[0]', 'out[1]', 'b']);
    assert.equal(manifest.circuitType, 'custom');
    assert.ok(manifest.files.r1cs && manifest.files.wasm);
    const [r1cs, wasm] = await Promise.all(
      [manifest.files.r1cs, manifest.files.wasm].map((file) => other.blobs.get(file.digest)),
    );
    const circuit = await loadCircuit(other, digest);
    await using prover = await createProver({ threads: 0 });
    assert.deepEqual((await prover.prove(circuit, { a: '3', b: '5' })).publicSignals, ['15', '9', '5']);
    // Set up the same circuit from its compiled files.
    const source = { r1cs: r1cs as Uint8Array, wasm: wasm as Uint8Array };
    const again = await setUpCircuit({ circuitId: 'mine-too', source, artifacts: other, threads: 0 });
    assert.deepEqual(again.manifest.publicSignals, ['public[0]', 'public[1]', 'public[2]']);
    await assert.rejects(
      setUpCircuit({ circuitId: 'merkle-2', source, artifacts: other }),
      isCodedError('invalid_request', /choose another/),
    );
    const repeat = (text: string) =>
      setUpCircuit({ circuitId: 'mine', source: { circom: { text } }, artifacts: other });
    assert.equal((await repeat(circom.text)).digest, digest);
    await assert.rejects(repeat(circom.text.replace('a * a', 'b * b')), { code: 'already_set_up' });
    const broken = { ...source, r1cs: source.r1cs.subarray(0, 100) };
    await assert.rejects(
      setUpCircuit({ circuitId: 'b', source: broken, artifacts: other }),
      isCodedError('r1cs_invalid'),
    );
    await assert.rejects(
      setUpCircuit({ circuitId: 'b', source, artifacts: other, threads: 257 }),
      isCodedError('invalid_input', /threads is 257/),
    );
  });

  it('setUpCircuit registers no circuit if the setup is cancelled during compilation, key generation or validation', async () => {
    const { store: other } = await freshStore();
    const compiled = await cachedCompile(SQUARE_CIRCUIT);
    for (const at of ['compile', 'key', 'check']) {
      const stop = new AbortController();
      const running = setUpCircuit({
        circuitId: 'cancelled',
        source: at === 'compile' ? { circom: merkleSource(2) } : compiled,
        artifacts: other,
        signal: stop.signal,
        threads: 0,
        onProgress: (stage) => stage === at && setImmediate(() => stop.abort()),
      });
      await assert.rejects(running, isCodedError('cancelled'), at);
    }
    assert.deepEqual(await other.circuits.list(), []);
  });

  it('setUpCircuit rejects a Merkle depth above 32', async () => {
    await assert.rejects(
      setUpCircuit({ circuitId: 'merkle-33', artifacts: store }),
      isCodedError('invalid_request', /merkle-DEPTH \(DEPTH from 1 to 32\)/),
    );
  });
});
