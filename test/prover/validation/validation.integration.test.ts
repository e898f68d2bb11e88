import assert from 'node:assert/strict';
import type { ChildProcess } from 'node:child_process';
import { subscribe } from 'node:diagnostics_channel';
import { readFileSync } from 'node:fs';
import { describe, it } from 'node:test';
import { sha256Hex } from '../../../src/common/index.ts';
import { parseR1cs, parseZkey, writeZkey } from '../../../src/prover/formats/index.ts';
import { validateCircuit } from '../../../src/prover/internal.ts';
import { leb128, readSections, SECTION, writeSections } from '../../../src/prover/witness/module.ts';
import { withB2Component, withDamagedB1 } from '../../support/altered-points.ts';
import { isCodedError } from '../../support/coded-errors.ts';
import { cachedCompile, SQUARE_CIRCUIT } from '../../support/compiled-circuits.ts';
import {
  BENIGN_INPUT,
  hostileCircuit,
  PRODUCT_MANIFEST,
  TRIGGER_INPUT,
  UNSATISFIABLE_INPUT,
} from '../../support/hostile-calculators.ts';
import { pointOfOrder } from '../../support/mutated-proofs.ts';
import { withChangedCode } from '../witness/modules.ts';
import { requestFor, validateHere } from './requests.ts';

const { zkey, wasm, r1cs, verificationKey } = await hostileCircuit('honest');

describe('the checks of a circuit', () => {
  it('given only a zkey and a wasm file, validation returns the public input positions, an estimated cost and a deterministic manifest', async () => {
    const { manifest, cost } = await validateHere({ zkey, wasm });
    assert.deepEqual(manifest.publicInputs, [{ nameHash: 'af63dc4c8601ec8c', position: 1, length: 1 }]);
    assert.equal(cost.measured, false);
    assert.deepEqual((await validateHere({ zkey, wasm })).manifest, manifest);
  });

  it("a calculator may use more than half of the validator's memory, and a larger one is refused with both amounts", async () => {
    const sections = readSections(wasm).set(SECTION.memory, Uint8Array.of(1, 0, ...leb128(16 * 300)));
    const files = { zkey, wasm: writeSections(sections) };
    const { cost } = await validateHere(files, { memoryBytesMax: 500 * 2 ** 20 });
    assert.equal(cost.witnessBytes, 300 * 2 ** 20);
    await assert.rejects(
      validateHere(files, { memoryBytesMax: 400 * 2 ** 20 }),
      isCodedError('circuit_too_large', /about 4\d\d MiB.* allows 400 MiB.* circuits.validation_memory_bytes_max/),
    );
  });

  it('validation rejects damaged, insecure and mismatched files, and gives the reason', async () => {
    const square = await cachedCompile(SQUARE_CIRCUIT);
    const { header, sections } = parseZkey(zkey);
    const otherR1cs = Uint8Array.from(r1cs);
    // Set the first coefficient to 5.
    parseR1cs(otherR1cs).rows.fill(0, 8, 40)[8] = 5;
    for (const [files, code, message] of [
      [{ zkey: zkey.subarray(0, -9) }, 'zkey_invalid', /truncated/],
      [
        { zkey: writeZkey({ header: { ...header, delta2: header.gamma2 }, sections }) },
        'key_refused',
        /no phase 2 contribution.*--out FILE$/,
      ],
      [{ wasm: square.wasm }, 'circuit_wasm_invalid', /different circuits/],
      [{ r1cs: square.r1cs }, 'zkey_invalid', /another circuit: it has 4 wires/],
      [{ r1cs: otherR1cs }, 'zkey_invalid', /another circuit: its constraints differ/],
      [{ ptau: wasm }, 'invalid_request', /without the r1cs/],
    ] as const) {
      await assert.rejects(validateHere({ zkey, wasm, ...files }), isCodedError(code, message));
    }
  });

  it('validation refuses a damaged B1 point and a B2 point outside G2, which no proof needs to reveal [mutant:registration-skips-full-check]', async () => {
    for (const [altered, message] of [
      [withDamagedB1(zkey), /B1\[0\] is not on the curve/],
      [withB2Component(zkey, 0, pointOfOrder(10069n)), /B2 has points outside the subgroup/],
    ] as const) {
      await assert.rejects(validateHere({ zkey: altered, wasm }), isCodedError('key_refused', message));
    }
  });

  it('the sample proof detects an unsatisfiable input, a changed public input and a wrong witness', async () => {
    for (const [behaviour, sampleInput, code, message] of [
      ['honest', UNSATISFIABLE_INPUT, 'unsatisfied_constraint', /sample input.*template Product, line 4/],
      ['change-public-input', TRIGGER_INPUT, 'public_inputs_changed', /public signal 1/],
      ['wrong-witness', TRIGGER_INPUT, 'circuit_wasm_invalid', /does not verify/],
    ] as const) {
      await assert.rejects(validateHere(await hostileCircuit(behaviour), { sampleInput }), isCodedError(code, message));
    }
  });

  it("the manifest for a new key of a built-in circuit keeps the wire names and drops the old key's setup metadata", async () => {
    const { files, publicInputs: _publicInputs, ...common } = PRODUCT_MANIFEST;
    const kept = {
      ...common,
      circuitId: 'merkle-1',
      circuitType: 'merkle',
      depth: 1,
      publicSignals: ['root', 'externalHash'],
    } as const;
    const oldSetup = {
      setupCheck: 'verified',
      ptauDigest: files.zkey.digest,
      ptauFile: 'powersOfTau28_hez_final_08.ptau',
      createdAt: '2026-01-01T00:00:00Z',
    } as const;
    const base = { ...kept, ...oldSetup, files: { ...files, wireNames: files.wasm } };
    const { files: newFiles, ...rest } = (await validateHere({ zkey, wasm, r1cs }, { base })).manifest;
    assert.deepEqual([rest, newFiles.wireNames, newFiles.zkey.digest], [kept, files.wasm, sha256Hex(zkey)]);
  });
});

describe('the measured cost', () => {
  const LEAP_MS = 10_000;

  async function assertCostIgnoresLeaps(): Promise<void> {
    const { cost } = await validateHere({ zkey, wasm }, { sampleInput: BENIGN_INPUT });
    for (const name of ['witnessMs', 'proveMs', 'loadMs'] as const)
      assert.ok(cost[name] > 0 && cost[name] < LEAP_MS, `${name} is ${cost[name]}`);
  }

  it('the cost excludes the time in which the validator waits for a CPU', async (t) => {
    let nowMs = performance.now();
    t.mock.method(performance, 'now', () => (nowMs += LEAP_MS));
    await assertCostIgnoresLeaps();
  });

  it("the cost excludes the CPU time of the process's other threads", async (t) => {
    let userMs = 0;
    t.mock.method(process, 'cpuUsage', () => {
      userMs += LEAP_MS;
      return { user: 1_000 * userMs, system: 0 };
    });
    await assertCostIgnoresLeaps();
  });
});

describe('the validation process', () => {
  it('the validation process reports its stages and returns the manifest, the verification key and the measured cost [mutant:calculator-margin-not-reserved]', async () => {
    const stages = new Set<string>();
    const { manifest, vkey, cost } = await validateCircuit(
      requestFor(
        { zkey, wasm, r1cs },
        { owner: 'alice', sampleInput: BENIGN_INPUT, onProgress: (stage) => stages.add(stage) },
      ),
    );
    const files = Object.entries({ zkey, wasm, r1cs, vkey }).map(([name, bytes]) => [
      name,
      { digest: sha256Hex(bytes), bytes: bytes.length },
    ]);
    assert.deepEqual(manifest, {
      ...PRODUCT_MANIFEST,
      privateInputs: [{ nameHash: 'af63df4c8601f1a5', name: 'b', position: 2, length: 1 }],
      owner: 'alice',
      files: Object.fromEntries(files),
    });
    assert.deepEqual(JSON.parse(Buffer.from(vkey).toString()), verificationKey);
    assert.deepEqual([...stages], ['files', 'key', 'sample', 'setup']);
    assert.ok(cost.measured && cost.witnessBytes >= 65_536);
    assert.ok(cost.proofBytes > cost.witnessBytes + 2 ** 26 + 10 * wasm.length, 'the margin and the code count');
    assert.equal(cost.rewrite, 'applied');
    const streamed = await validateHere({ zkey, wasm });
    assert.ok(Math.abs(streamed.cost.keyBytes - cost.keyBytes) <= 512, 'only alignment depends on the sample');
  });

  it('the result says why a calculator ran with its own field routines', async () => {
    const changed = withChangedCode(wasm, 'Fr_rawbandl', '8337', '8437');
    assert.equal((await validateHere({ zkey, wasm: changed })).cost.rewrite, 'unrecognized');
    assert.equal((await validateHere({ zkey, wasm }, { rewriteCalculators: false })).cost.rewrite, 'off');
  });

  it('the validation process inherits no environment, cannot dump core, and is killed on cancellation', {
    skip: process.platform !== 'linux',
  }, async () => {
    const files = await hostileCircuit('loop');
    const stop = new AbortController();
    let child: ChildProcess | undefined;
    subscribe('child_process', (message) => {
      child = (message as { process: ChildProcess }).process;
    });
    process.env.ZKRAFT_TEST_CREDENTIAL = 'secret';
    const onProgress = (): void => {
      assert.doesNotMatch(readFileSync(`/proc/${child?.pid}/environ`, 'utf8'), /CREDENTIAL/);
      assert.match(readFileSync(`/proc/${child?.pid}/limits`, 'utf8'), /core file size +0 +0 /);
      stop.abort();
    };
    const request = requestFor(files, { sampleInput: TRIGGER_INPUT, signal: stop.signal, onProgress });
    await assert.rejects(validateCircuit(request), isCodedError('cancelled'));
    assert.equal(child?.signalCode, 'SIGKILL');
  });

  it('the validation process is killed if it exceeds its memory limit or its deadline [mutant:validator-memory-unbounded] [mutant:validator-time-unbounded]', async () => {
    await assert.rejects(
      validateCircuit(requestFor({ zkey, wasm }, { memoryBytesMax: 2 ** 23 })),
      isCodedError('circuit_too_large', /was killed/),
    );
    await assert.rejects(validateCircuit(requestFor({ zkey, wasm }, { timeoutMs: 1 })), isCodedError('prover_timeout'));
  });
});
