import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { viewOf } from '../../../src/common/index.ts';
import { Fr, rootOfUnity, verifyGroth16Reference } from '../../../src/prover/bn254/index.ts';
import { parseR1cs, parseZkey, visitTerms } from '../../../src/prover/formats/index.ts';
import { type KernelModule, RESERVED_BYTES } from '../../../src/prover/kernels/index.ts';
import { loadKernelModule } from '../../../src/prover/node/index.ts';
import {
  checkProvingKey,
  type SetupProgress,
  type SetupResult,
  singlePartySetup,
} from '../../../src/prover/setup/index.ts';
import { isZero, trackAllocations } from '../../support/allocations.ts';
import { type ChainCircuit, chainCircuit, writeR1cs } from '../../support/chain-circuit.ts';
import { isCodedError } from '../../support/coded-errors.ts';
import { cachedCompile, merkleSource } from '../../support/compiled-circuits.ts';
import { KERNEL_NAMES } from '../../support/kernels.ts';
import { referenceSetup } from '../../support/reference-setup.ts';
import { scaled } from '../../support/scale.ts';
import { SeededRandom } from '../../support/seeded-random.ts';
import { closeSnarkjs, inMemory, loadSnarkjs, snarkjsProve, snarkjsVerify } from '../../support/snarkjs-oracle.ts';
import { writeWtns } from '../../support/wtns.ts';

const le = (value: bigint): Uint8Array =>
  Uint8Array.from({ length: 32 }, (_, i) => Number((value >> BigInt(8 * i)) & 255n));

describe('singlePartySetup', () => {
  let circuit: ChainCircuit;
  let key: SetupResult;

  before(async () => {
    circuit = chainCircuit(20);
    key = await singlePartySetup(circuit.r1cs, { threads: 0 });
  });
  after(closeSnarkjs);

  it('singlePartySetup generates a key with which snarkjs creates valid proofs', async () => {
    const witness = circuit.witness(7n, 12345n);
    const { proof, publicSignals } = await snarkjsProve(key.zkey, writeWtns(witness));
    assert.deepEqual(publicSignals, [witness[1]?.toString(), '12345']);
    assert.equal(await snarkjsVerify(key.verificationKey, publicSignals, proof), true);
    assert.equal(verifyGroth16Reference(key.verificationKey, proof, publicSignals), true);

    const others = [publicSignals[0] ?? '', '12346'];
    assert.equal(await snarkjsVerify(key.verificationKey, others, proof), false);
    assert.equal(verifyGroth16Reference(key.verificationKey, proof, others), false);
    const swapped = { ...proof, pi_a: proof.pi_c, pi_c: proof.pi_a };
    assert.equal(verifyGroth16Reference(key.verificationKey, swapped, publicSignals), false);
  });

  it('singlePartySetup generates a key under which a proof from an invalid witness fails verification', async () => {
    const witness = circuit.witness(7n, 1n);
    witness[9] = Fr.add(witness[9] ?? 0n, 1n);
    const { proof, publicSignals } = await snarkjsProve(key.zkey, writeWtns(witness));
    assert.equal(await snarkjsVerify(key.verificationKey, publicSignals, proof), false);
    assert.equal(verifyGroth16Reference(key.verificationKey, proof, publicSignals), false);
  });

  it('singlePartySetup returns the same verification key JSON as snarkjs exports', async () => {
    const { zKey } = await loadSnarkjs();
    assert.equal(
      JSON.stringify(await zKey.exportVerificationKey(inMemory(key.zkey))),
      JSON.stringify(key.verificationKey),
    );
  });

  it('singlePartySetup generates a valid key, and a second run for the same circuit generates a different key', async () => {
    assert.deepEqual(checkProvingKey(key.zkey, { verificationKey: key.verificationKey }), key.verificationKey);
    const again = await singlePartySetup(circuit.r1cs, { threads: 0 });
    assert.notDeepEqual(again.verificationKey.vk_alpha_1, key.verificationKey.vk_alpha_1);
    assert.notDeepEqual(again.verificationKey.vk_delta_2, key.verificationKey.vk_delta_2);
    assert.notDeepEqual(key.verificationKey.vk_gamma_2, key.verificationKey.vk_delta_2);
  });

  it('singlePartySetup chooses the smallest sufficient domain for an empty circuit and for row counts around a power of two', async () => {
    for (const steps of scaled([4, 5], [4, 5, 12, 13])) {
      const small = chainCircuit(steps);
      const { zkey, verificationKey } = await singlePartySetup(small.r1cs, { threads: 0 });
      const { domainSize } = parseZkey(zkey).header;
      // The domain needs one row for each of the (steps + 1) constraints, the two public wires and the constant wire.
      assert.ok(domainSize >= steps + 4 && domainSize < 2 * (steps + 4), `${steps} steps: ${domainSize}`);
      const { proof, publicSignals } = await snarkjsProve(zkey, writeWtns(small.witness(3n, 4n)));
      assert.equal(await snarkjsVerify(verificationKey, publicSignals, proof), true);
    }
    const empty = writeR1cs({ wires: 1, outputs: 0, publicInputs: 0, privateInputs: 0, rows: [] });
    const { zkey, verificationKey } = await singlePartySetup(empty, { threads: 0 });
    assert.equal(parseZkey(zkey).header.domainSize, 2);
    assert.equal(verificationKey.nPublic, 0);
  });

  it('singlePartySetup writes the A and B coefficients in constraint order, then one row for the constant wire and one for each public wire', () => {
    const r1cs = parseR1cs(circuit.r1cs);
    const { coefficients } = parseZkey(key.zkey).sections;
    const view = viewOf(coefficients);
    const entries = Array.from({ length: view.getUint32(0, true) }, (_, i) =>
      [0, 4, 8].map((o) => view.getUint32(4 + 44 * i + o, true)).join(' '),
    );
    const expected: string[] = [];
    visitTerms(r1cs, (matrix, row, wire) => {
      if (matrix < 2) expected.push(`${matrix} ${row} ${wire}`);
    });
    for (const s of [0, 1, 2]) expected.push(`0 ${r1cs.constraints + s} ${s}`);
    assert.deepEqual(entries, expected);
  });

  it('singlePartySetup reports monotonic progress without blocking the event loop', async () => {
    const reports: SetupProgress[] = [];
    let ticks = 0;
    const timer = setInterval(() => ticks++, 5);
    await singlePartySetup(chainCircuit(1500).r1cs, { threads: 2, onProgress: (p) => reports.push(p) });
    clearInterval(timer);
    assert.equal(reports[0]?.stage, 'scalars');
    assert.equal(reports.at(-1)?.stage, 'key');
    const points = reports.filter((p) => p.stage === 'points');
    assert.ok(points.length > 5);
    assert.ok(points.every((p, i) => p.done <= p.total && p.done > (points[i - 1]?.done ?? 0)));
    assert.equal(points.at(-1)?.done, points.at(-1)?.total);
    assert.ok(ticks > 20, `${ticks} timer ticks`);
  });

  for (const threads of [0, 2]) {
    it(`singlePartySetup with ${threads} threads stops if it is aborted before or during the setup`, async () => {
      await assert.rejects(
        singlePartySetup(circuit.r1cs, { threads, signal: AbortSignal.abort() }),
        isCodedError('cancelled'),
      );
      const controller = new AbortController();
      let reports = 0;
      const running = singlePartySetup(chainCircuit(scaled(300, 3000)).r1cs, {
        threads,
        signal: controller.signal,
        onProgress: ({ stage }) => {
          if (stage !== 'points') return;
          reports++;
          controller.abort();
        },
      });
      await assert.rejects(running, isCodedError('cancelled'));
      assert.equal(reports, 1, 'no progress may be reported after the abort');
    });
  }

  it('singlePartySetup yields to the event loop between calls when running on the calling thread', async () => {
    let ticks = 0;
    const timer = setInterval(() => ticks++, 1);
    await singlePartySetup(chainCircuit(1500).r1cs, { threads: 0 });
    clearInterval(timer);
    assert.ok(ticks > 5, `${ticks} timer ticks`);
  });

  it('singlePartySetup rejects malformed r1cs files, oversized circuits and invalid thread counts', async () => {
    await assert.rejects(singlePartySetup(new Uint8Array(100), { threads: 1 }), isCodedError('r1cs_invalid'));
    await assert.rejects(singlePartySetup(circuit.r1cs, { threads: -1 }), isCodedError('invalid_input', /threads/));
    const rows = [[[], [], []]] as const;
    const huge = writeR1cs({ wires: 2 ** 22, outputs: 0, publicInputs: 2 ** 22 - 1, privateInputs: 0, rows });
    await assert.rejects(singlePartySetup(huge, { threads: 0 }), isCodedError('r1cs_invalid', /domain.*\.ptau/));
    const wide = writeR1cs({ wires: 11_000_000, outputs: 0, publicInputs: 0, privateInputs: 0, rows: [] });
    await assert.rejects(singlePartySetup(wide, { threads: 0 }), isCodedError('r1cs_invalid', /wires.*\.ptau/));
  });
});

describe('key generation on the kernels', () => {
  const seeded = (seed: number) => {
    const random = new SeededRandom(seed);
    return (count: number): Uint8Array => random.bytes(count);
  };
  const circuits: { readonly name: string; readonly r1cs: Uint8Array }[] = [];
  before(async () => {
    for (const depth of scaled([1], [1, 2, 5])) {
      const { r1cs } = await cachedCompile(merkleSource(depth));
      circuits.push({ name: `Merkle of depth ${depth}`, r1cs });
    }
    for (const steps of scaled([4], [1, 4, 5, 700]))
      circuits.push({ name: `a chain of ${steps}`, r1cs: chainCircuit(steps).r1cs });
    const empty = { wires: 1, outputs: 0, publicInputs: 0, privateInputs: 0, rows: [] };
    circuits.push({ name: 'empty', r1cs: writeR1cs(empty) });
  });

  const expected = new Map<string, SetupResult>();
  const assertMatchesReference = async (kernel: KernelModule, threads: number, bytesMin = 0): Promise<void> => {
    for (const [i, { name, r1cs }] of circuits.entries()) {
      if (r1cs.length < bytesMin) continue;
      const key = await singlePartySetup(r1cs, { kernel, threads, randomBytes: seeded(i) });
      const reference = expected.get(name) ?? referenceSetup(r1cs, seeded(i));
      expected.set(name, reference);
      assert.equal(Buffer.compare(key.zkey, reference.zkey), 0, name);
      assert.deepEqual(key.verificationKey, reference.verificationKey);
    }
  };
  for (const name of KERNEL_NAMES) {
    it(`a key generated with the ${name} kernels is byte-identical to the BigInt reference key for the same random seed`, async () =>
      assertMatchesReference(await loadKernelModule(name), 0));
  }
  for (const threads of scaled([3], [1, 3])) {
    it(`a key generated with ${threads} threads is byte-identical to the BigInt reference key for the same random seed`, async () =>
      assertMatchesReference(await loadKernelModule(KERNEL_NAMES[0] ?? 'int2'), threads, 50_000));
  }
});

describe('the trapdoor', () => {
  const circuit = chainCircuit(4); // The domain has 8 points.
  /** Creates a random source that returns `values` first and seeded random bytes afterwards. */
  const scripted = (values: readonly bigint[]) => {
    const random = new SeededRandom(5);
    const queue = [...values];
    const requests: number[] = [];
    return {
      requests,
      randomBytes(count: number) {
        requests.push(count);
        const next = queue.shift();
        return next === undefined ? random.bytes(count) : le(next);
      },
    };
  };

  it('the setup discards and resamples a trapdoor value that would make the key weak or invalid', async () => {
    const w16 = rootOfUnity(16);
    const [tau, alpha, beta, gamma, delta] = [11n, 12n, 13n, 14n, 15n];
    const rejected = {
      tau: [0n, 1n, Fr.modulus - 1n, Fr.modulus, (1n << 254n) - 1n, w16, Fr.square(w16)],
      alpha: [0n],
      beta: [0n],
      gamma: [0n, 1n, Fr.modulus - 1n],
      delta: [0n, 1n, Fr.modulus - 1n, gamma, Fr.modulus - gamma],
    };
    const drawn = scripted([
      ...rejected.tau,
      tau,
      ...rejected.alpha,
      alpha,
      ...rejected.beta,
      beta,
      ...rejected.gamma,
      gamma,
      ...rejected.delta,
      delta,
    ]);
    const plain = scripted([tau, alpha, beta, gamma, delta]);
    const [a, b] = [
      await singlePartySetup(circuit.r1cs, { threads: 0, randomBytes: drawn.randomBytes }),
      await singlePartySetup(circuit.r1cs, { threads: 0, randomBytes: plain.randomBytes }),
    ];
    assert.deepEqual(a.verificationKey, b.verificationKey);
    assert.equal(Buffer.compare(a.zkey, b.zkey), 0, 'the circuit and trapdoor must determine the key');
    assert.equal(plain.requests.length, 5);
    assert.equal(drawn.requests.length, 5 + Object.values(rejected).flat().length);
  });

  for (const [scenario, threads, abort] of [
    ['a setup in one thread', 1, false],
    ['a setup on the calling thread', 0, false],
    ['an aborted setup', 2, true],
  ] as const) {
    it(`the random bytes and WebAssembly memory that held the setup secrets are zeroed after ${scenario}`, async () => {
      const random = new SeededRandom(6);
      const drawn: Uint8Array[] = [];
      const controller = new AbortController();
      let sawSecrets = false;
      const { memories, buffers } = await trackAllocations(async () => {
        const running = singlePartySetup(chainCircuit(3000).r1cs, {
          threads,
          kernel: await loadKernelModule(KERNEL_NAMES[0] ?? 'int2'),
          signal: controller.signal,
          randomBytes: (count) => {
            const bytes = random.bytes(count);
            drawn.push(bytes);
            return bytes;
          },
          onProgress: ({ stage }) => {
            if (stage !== 'points') return;
            sawSecrets = true;
            if (abort) controller.abort();
          },
        });
        if (abort) await assert.rejects(running, isCodedError('cancelled'));
        else await running;
      });
      assert.ok(sawSecrets && drawn.length >= 5 && drawn.every(isZero));
      // The only shared buffer holds the r1cs file, which is not secret.
      assert.deepEqual(
        buffers.map((buffer) => buffer.byteLength),
        [chainCircuit(3000).r1cs.length],
      );
      assert.equal(memories.length, 2);
      for (const memory of memories) {
        assert.ok(memory.buffer.byteLength > 1_048_576, 'the memory must have been used');
        assert.ok(isZero(new Uint8Array(memory.buffer, RESERVED_BYTES)));
      }
    });
  }

  it('the setup fails, instead of retrying forever, if the random generator returns only zeros', async () => {
    await assert.rejects(
      singlePartySetup(circuit.r1cs, { threads: 0, randomBytes: (count) => new Uint8Array(count) }),
      isCodedError('internal', /random generator/),
    );
  });
});
