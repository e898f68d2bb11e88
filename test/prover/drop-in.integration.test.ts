/** Compares `zkraft/snarkjs` with snarkjs, and tests the circuit cache and settings of `zkraft/snarkjs`. */

import assert from 'node:assert/strict';
import { readFileSync, utimesSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, it } from 'node:test';
import { PACKAGE_ROOT, R, withExternalVerify } from '../../src/common/index.ts';
import { cachedCircuit } from '../../src/prover/drop-in/circuit-cache.ts';
import dropIn, { groth16, type ZKArtifact } from '../../src/prover/drop-in/index.ts';
import { singlePartySetup, type VerificationKey } from '../../src/prover/internal.ts';
import { DEFAULT_CIRCUITS_MAX } from '../../src/prover/types.ts';
import { cachedCompile, cachedSetup, SQUARE_CIRCUIT } from '../support/compiled-circuits.ts';
import { closeSnarkjs, inMemory, loadSnarkjs, smallPtau } from '../support/snarkjs-oracle.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const { zKey } = await loadSnarkjs();
const snarkjs = (await loadSnarkjs()) as unknown as {
  groth16: typeof groth16;
  wtns: { calculate(input: object, wasm: ZKArtifact, output: ZKArtifact): Promise<void> };
};
const { r1cs, wasm } = await cachedCompile(SQUARE_CIRCUIT);
const { zkey, verificationKey } = await cachedSetup(r1cs);
const other = await singlePartySetup(r1cs, { threads: 0 });
const directory = temporaryDirectory('drop-in');
process.env.ZKRAFT_THREADS = '2';
delete process.env.ZKRAFT_ALLOW_INSECURE_KEY;
after(async () => {
  await closeSnarkjs();
});

function write(name: string, bytes: Uint8Array): string {
  writeFileSync(join(directory, name), bytes);
  return join(directory, name);
}

async function assertProves(file: ZKArtifact, key: VerificationKey): Promise<void> {
  const { proof } = await groth16.fullProve({ a: 6n }, wasm, file);
  assert.equal(await snarkjs.groth16.verify(key, ['36'], proof), true);
}

// This test must be first, because ZKRAFT_THREADS is no longer read once the shared prover has started.
it('fullProve rejects with config_invalid if ZKRAFT_THREADS or ZKRAFT_KERNEL is invalid, and succeeds after the values are corrected', async () => {
  process.env.ZKRAFT_THREADS = 'many';
  await assert.rejects(groth16.fullProve({ a: 6 }, wasm, zkey), { code: 'config_invalid', field: 'ZKRAFT_THREADS' });
  Object.assign(process.env, { ZKRAFT_THREADS: '2', ZKRAFT_KERNEL: 'fast' });
  await assert.rejects(groth16.fullProve({ a: 6 }, wasm, zkey), { code: 'config_invalid', field: 'kernel' });
  delete process.env.ZKRAFT_KERNEL;
  await assertProves(zkey, verificationKey);
});

it('fullProve accepts every kind of file argument that snarkjs accepts', async () => {
  const fileName = write('square.zkey', zkey);
  for (const file of [fileName, inMemory(zkey), { type: 'file', fileName }, { type: 'bigMem', data: [zkey] }]) {
    await assertProves(file, verificationKey);
  }
});

it('prove accepts a witness from snarkjs and returns a result of the same shape as snarkjs does', async () => {
  const witness = inMemory();
  await snarkjs.wtns.calculate({ a: 6 }, wasm, witness);
  const reused = Uint8Array.from(witness.data ?? []);
  const proving = groth16.prove(zkey, { type: 'mem', data: reused }, null, { singleThread: true });
  reused.fill(0);
  const result = await proving;
  const shape = (value: object): string => JSON.stringify(value).replaceAll(/\d{20,}/g, 'coordinate');
  assert.equal(shape(result), shape(await snarkjs.groth16.prove(zkey, witness)));
  assert.equal(await snarkjs.groth16.verify(verificationKey, ['36'], result.proof), true);
});

it('prove gives a false witness its public signals and a proof that fails, as snarkjs does, but warns and reveals nothing', async (t) => {
  const { mock } = t.mock.method(process, 'emitWarning', () => {});
  const witness = inMemory();
  await snarkjs.wtns.calculate({ a: 6 }, wasm, witness);
  /** Returns the witness with another private input, which is its last wire. */
  const altered = (a: number) => Uint8Array.from(witness.data ?? []).fill(a, -32, -31);
  const bytes = altered(5);
  const ours = await groth16.prove(zkey, bytes);
  assert.deepEqual(bytes, altered(5));
  assert.deepEqual(await groth16.prove(zkey, write('false.wtns', altered(7))), ours);
  assert.deepEqual(
    mock.calls.map((call) => call.arguments[1]),
    Array(2).fill({ code: 'ZKRAFT_INVALID_PROOF' }),
  );
  for (const { proof, publicSignals } of [ours, await snarkjs.groth16.prove(zkey, bytes)]) {
    const error = t.mock.fn();
    assert.deepEqual(publicSignals, ['36']);
    assert.equal(await snarkjs.groth16.verify(verificationKey, publicSignals, proof, { error }), false);
    assert.deepEqual(error.mock.calls[0]?.arguments, ['Invalid proof']);
  }
  // A caller that prepares the proof for a contract must not damage the loaded key.
  ours.proof.pi_b[0]?.reverse();
  assert.deepEqual((await groth16.prove(zkey, altered(6))).publicSignals, ['36']);
});

it('concurrent fullProve calls that share an input object each use the values present at call time, even if one call fails', async () => {
  const input = { a: '' };
  const calls = ['2', 'invalid', '3', '4'].map((a) => groth16.fullProve(Object.assign(input, { a }), wasm, zkey));
  assert.deepEqual(
    (await Promise.allSettled(calls)).map((end) => ('value' in end ? end.value.publicSignals[0] : end.reason.code)),
    ['4', 'invalid_input', '9', '16'],
  );
});

it('verify and exportSolidityCallData agree with snarkjs on valid, invalid and malformed proofs', async () => {
  const { proof } = await snarkjs.groth16.fullProve({ a: 6 }, wasm, zkey);
  for (const [signals, candidate, isValid] of [
    [['36'], proof, true],
    [[36n], { ...proof, pi_a: proof.pi_a.map(BigInt) }, true],
    [['0x25'], proof, false],
    [[R + 36n], proof, false],
    [[R, 1], proof, false],
    [[], proof, false],
    [['36'], { ...proof, pi_c: ['1', '3', '1'] }, false],
  ] as const) {
    for (const library of [groth16, snarkjs.groth16]) {
      const levels: string[] = [];
      const logger = { info: () => levels.push('info'), error: () => levels.push('error') };
      assert.equal(await library.verify(verificationKey, signals, candidate, logger), isValid);
      assert.deepEqual(levels, [isValid ? 'info' : 'error']);
    }
    assert.equal(
      await groth16.exportSolidityCallData(candidate, signals),
      await snarkjs.groth16.exportSolidityCallData(candidate, signals),
    );
  }
});

it('exportSolidityVerifier differs from snarkjs only in that verifyProof is external', async () => {
  const templateOf = (protocol: string) =>
    readFileSync(join(PACKAGE_ROOT, `node_modules/snarkjs/templates/verifier_${protocol}.sol.ejs`), 'utf8');
  const [file, templates] = [write('verifier.zkey', zkey), { groth16: templateOf('groth16') }];
  const original = await zKey.exportSolidityVerifier(file, templates);
  assert.equal(
    await dropIn.zKey.exportSolidityVerifier(file, templates),
    original.replace(') public view', ') external view'),
  );
  for (const protocol of ['plonk', 'fflonk'])
    assert.match(withExternalVerify(templateOf(protocol)), /function verifyProof\(.*\) external /);
  // A function that returns normally is safe to call internally.
  const own = 'function verifyProof(uint a) public view returns (bool) { return a > 0; }';
  assert.equal(await dropIn.zKey.exportSolidityVerifier(file, { groth16: own }), own);
});

it('every function of snarkjs exists', async () => {
  const names = (library: object) => Object.entries(library).map(([name, part]) => [name, Object.keys(part).sort()]);
  assert.deepEqual(names(dropIn), names(snarkjs));
});

it('fullProve accepts a witness calculator of circom 1', async () => {
  const circuit = join(PACKAGE_ROOT, 'node_modules/circom_tester/node_modules/snarkjs/test/plonk_circuit/circuit');
  const keys = await cachedSetup(readFileSync(`${circuit}.r1cs`));
  // The circuit's output is (a + b + 3)^5.
  const { proof } = await groth16.fullProve({ a: 1, b: 2 }, `${circuit}.wasm`, keys.zkey, null, { memorySize: 2000 });
  assert.equal(await snarkjs.groth16.verify(keys.verificationKey, ['7776', '1'], proof), true);
});

it('an error is not mistaken for another because of the text that it quotes', async () => {
  await assert.rejects(groth16.fullProve({ a: 6 }, wasm, 'is for the BLS12-381 curve'), { code: 'file_not_found' });
});

it('curve_bn128 can be terminated after a proof, and snarkjs still gets a real curve while it is defined', async () => {
  const curve = () => Reflect.get(globalThis, 'curve_bn128');
  await closeSnarkjs();
  const { proof } = await groth16.fullProve({ a: 6 }, wasm, zkey);
  await curve().terminate();
  assert.equal(curve(), null);
  await groth16.verify(verificationKey, ['36'], proof);
  assert.equal(curve().G1, undefined);
  assert.equal(await snarkjs.groth16.verify(verificationKey, ['36'], proof), true);
  assert.equal(await dropIn.curves.getCurveFromName('bn128'), curve());
});

it('fullProve reloads a key file that was overwritten with another key of the same size', async () => {
  assert.equal(other.zkey.length, zkey.length);
  const path = write('replaced.zkey', zkey);
  // Backdate the file, so that the test does not depend on the resolution of timestamps.
  utimesSync(path, 1, 1);
  await assertProves(path, verificationKey);
  await assertProves(write('replaced.zkey', other.zkey), other.verificationKey);
});

it('fullProve reloads a key buffer that was modified since the previous call', async () => {
  const buffer = Uint8Array.from(other.zkey);
  await assertProves(buffer, other.verificationKey);
  buffer.set(zkey);
  await assertProves(buffer, verificationKey);
});

it('cachedCircuit reuses a loaded circuit, and evicts that circuit after DEFAULT_CIRCUITS_MAX other circuits are loaded', async () => {
  const first = await cachedCircuit(zkey);
  assert.equal(await cachedCircuit(zkey.slice()), first);
  for (let i = 0; i < DEFAULT_CIRCUITS_MAX; i++) {
    const path = write(`${i}.zkey`, zkey);
    assert.equal(await cachedCircuit(path), await cachedCircuit(path));
  }
  assert.notEqual(await cachedCircuit(zkey), first);
});

it('zkraft/snarkjs rejects a key that has no phase 2 contribution, and ZKRAFT_ALLOW_INSECURE_KEY=1 turns the error into a single warning', async (t) => {
  const file = inMemory();
  await zKey.newZKey(inMemory(r1cs), inMemory(await smallPtau(2)), file);
  const key = await zKey.exportVerificationKey(file);
  const { mock: warnings } = t.mock.method(process, 'emitWarning', () => {});
  process.env.ZKRAFT_ALLOW_INSECURE_KEY = '1';
  await assertProves(zkey, verificationKey);
  assert.equal(warnings.callCount(), 0);
  const { proof } = await groth16.fullProve({ a: 6 }, wasm, file);
  assert.equal(await groth16.verify(key, ['36'], proof), true);
  assert.equal(warnings.callCount(), 1);
  process.env.ZKRAFT_ALLOW_INSECURE_KEY = '0';
  const rejection = { code: 'key_refused', message: /ZKRAFT_ALLOW_INSECURE_KEY=1/ };
  await assert.rejects(groth16.fullProve({ a: 6 }, wasm, file), rejection);
  await assert.rejects(groth16.prove(file, new Uint8Array(0)), rejection);
  await assert.rejects(groth16.verify(key, ['36'], proof), rejection);
});
