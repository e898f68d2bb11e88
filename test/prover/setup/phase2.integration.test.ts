import assert from 'node:assert/strict';
import { mkdirSync, readdirSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { verifyGroth16Reference } from '../../../src/prover/bn254/index.ts';
import { checkProvingKey, phase2Setup } from '../../../src/prover/setup/index.ts';
import { chainCircuit } from '../../support/chain-circuit.ts';
import { isCodedError } from '../../support/coded-errors.ts';
import { cachedFixture } from '../../support/fixture-cache.ts';
import { closeSnarkjs, inMemory, loadSnarkjs, smallPtau, snarkjsProve } from '../../support/snarkjs-oracle.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { writeWtns } from '../../support/wtns.ts';

function sectionStart(bytes: Uint8Array, wanted: number): number {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  let at = 12;
  while (view.getUint32(at, true) !== wanted) at += 12 + Number(view.getBigUint64(at + 4, true));
  return at + 12;
}

describe('phase2Setup', () => {
  const circuit = chainCircuit(9); // 10 constraints, in a domain of 16 points
  let directory: string;
  let ptau: Uint8Array;
  let path: string;
  const write = (name: string, bytes: Uint8Array): string => {
    writeFileSync(join(directory, name), bytes);
    return join(directory, name);
  };

  before(async () => {
    directory = temporaryDirectory('test');
    // Use a private temporary directory, so that leftover files can be attributed to the setup.
    process.env.TMPDIR = join(directory, 'tmp');
    mkdirSync(process.env.TMPDIR);
    ptau = (await cachedFixture(['ptau', 4], () => smallPtau(4))).slice();
    path = write('small.ptau', ptau);
  });
  after(async () => {
    await closeSnarkjs();
  });

  it('phase2Setup generates a valid key that snarkjs verifies against the r1cs and ptau files', async () => {
    const stages: string[] = [];
    const { zkey, verificationKey } = await phase2Setup(circuit.r1cs, path, {
      onProgress: (stage) => stages.push(stage),
    });
    assert.deepEqual(stages, ['key', 'contribution', 'verification']);
    assert.deepEqual(checkProvingKey(zkey, { verificationKey }), verificationKey);
    const { zKey } = await loadSnarkjs();
    assert.equal(await zKey.verifyFromR1cs(inMemory(circuit.r1cs), inMemory(ptau), inMemory(zkey)), true);
    const { proof, publicSignals } = await snarkjsProve(zkey, writeWtns(circuit.witness(2n, 3n)));
    assert.equal(verifyGroth16Reference(verificationKey, proof, publicSignals), true);
  });

  it('checkProvingKey rejects the initial snarkjs key, which has no phase 2 contribution', async () => {
    const { zKey } = await loadSnarkjs();
    const file = inMemory();
    await zKey.newZKey(inMemory(circuit.r1cs), inMemory(ptau), file);
    assert.ok(file.data);
    const bytes = Uint8Array.from(file.data);
    assert.throws(() => checkProvingKey(bytes), isCodedError('key_refused', /no phase 2 contribution/));
  });

  it('phase2Setup rejects ptau files that are malformed, truncated, not prepared for phase 2 or too small for the circuit', async () => {
    const assertRejected = async (name: string, bytes: Uint8Array, message: RegExp) =>
      assert.rejects(phase2Setup(circuit.r1cs, write(name, bytes)), isCodedError('ptau_invalid', message), name);
    await assertRejected('empty', new Uint8Array(), /ends at byte 0/);
    await assertRejected('other', circuit.r1cs, /does not begin/);
    await assertRejected('cut', ptau.subarray(0, ptau.length - 1000), /is truncated/);
    await assertRejected('header only', ptau.subarray(0, 12), /within a header/);
    const curve = Uint8Array.from(ptau);
    curve[30] = (curve[30] ?? 0) ^ 1;
    await assertRejected('curve', curve, /does not use the BN254 curve/);
    const unprepared = Uint8Array.from(ptau);
    new DataView(unprepared.buffer).setUint32(8, 7, true);
    await assertRejected('unprepared', unprepared, /not prepared/);
    await assert.rejects(phase2Setup(chainCircuit(40).r1cs, path), isCodedError('ptau_invalid', /2\^4 powers.*2\^6/));
    await assert.rejects(phase2Setup(circuit.r1cs, join(directory, 'absent')), isCodedError('file_not_found'));
    await assert.rejects(phase2Setup(circuit.r1cs, directory), isCodedError('ptau_invalid', /regular file/));
    await assert.rejects(phase2Setup(circuit.r1cs.subarray(1), path), isCodedError('r1cs_invalid'));
  });

  it('phase2Setup rejects a ptau file with inconsistent points', async () => {
    const broken = Uint8Array.from(ptau);
    // Corrupt a Lagrange basis point near the end of the file.
    broken.fill(7, broken.length - 200, broken.length - 190);
    await assert.rejects(phase2Setup(circuit.r1cs, write('broken', broken)), isCodedError('ptau_invalid'));

    // Swap two valid points from which the H section is derived.
    const exchanged = Uint8Array.from(ptau);
    const basis = sectionStart(ptau, 12) + (2 * 16 - 1) * 64;
    exchanged.set(ptau.subarray(basis + 64, basis + 128), basis + 192);
    exchanged.set(ptau.subarray(basis + 192, basis + 256), basis + 64);
    await assert.rejects(
      phase2Setup(circuit.r1cs, write('exchanged', exchanged)),
      isCodedError('ptau_invalid', /does not verify/),
    );
  });

  it('phase2Setup stops early and leaves no temporary files if it is aborted', async () => {
    const controller = new AbortController();
    const stages: string[] = [];
    const running = phase2Setup(circuit.r1cs, path, {
      signal: controller.signal,
      onProgress: (stage) => {
        stages.push(stage);
        controller.abort();
      },
    });
    await assert.rejects(running, isCodedError('cancelled'));
    assert.deepEqual(stages, ['key'], 'no progress may be reported after the abort');
    await assert.rejects(phase2Setup(circuit.r1cs, path, { signal: AbortSignal.abort() }), isCodedError('cancelled'));
    assert.deepEqual(
      readdirSync(tmpdir()).filter((name) => name.startsWith('zkraft')),
      [],
    );
  });
});
