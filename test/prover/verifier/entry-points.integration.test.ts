/** Runs the Node and browser entry points of `zkraft/verifier` in Node, and compares them with the prover. */
import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import { after, before, describe, it } from 'node:test';
import { ZkraftError } from '../../../src/common/index.ts';
import { Fr } from '../../../src/prover/bn254/index.ts';
import { createProver, type Prover } from '../../../src/prover/index.ts';
import { createVerifier } from '../../../src/prover/verifier/index.ts';
import { createVerifier as createNodeVerifier } from '../../../src/prover/verifier/node.ts';
import type { ProofVerifier } from '../../../src/prover/verifier/types.ts';
import { isCodedError } from '../../support/coded-errors.ts';
import { IS_FUSED } from '../../support/kernels.ts';
import { type Claim, MUTATIONS } from '../../support/mutated-proofs.ts';
import { SEED, scaled } from '../../support/scale.ts';
import { SeededRandom } from '../../support/seeded-random.ts';
import { simulatedKey } from '../../support/simulated-proofs.ts';
import { type StaticHost, startHost } from '../../support/static-host.ts';

const random = new SeededRandom(SEED);
const { key, prove } = simulatedKey(random, 2);
const good: readonly Claim[] = Array.from({ length: 70 }, () =>
  prove(random, [random.bigintBelow(Fr.modulus), random.bigintBelow(Fr.modulus)]),
);
const [first, second] = good as [Claim, Claim];
const load = (file: string): Promise<Uint8Array> =>
  readFile(new URL(`../../../src/prover/kernels/binaries/${file}`, import.meta.url));

type Verdict = boolean | Pick<ZkraftError, 'code' | 'message' | 'field'>;

async function verdict(
  verifier: Pick<Prover, 'verify'> | ProofVerifier,
  vkey: typeof key,
  claim: Claim,
): Promise<Verdict> {
  try {
    return await verifier.verify(vkey, claim.proof, claim.publicSignals);
  } catch (thrown) {
    assert.ok(thrown instanceof ZkraftError, `expected a ZkraftError, got ${thrown}`);
    const { code, message, field } = thrown;
    return { code, message, field };
  }
}

const entryPoints: readonly (readonly [string, () => Promise<ProofVerifier>])[] = [
  ['Node entry point', () => createNodeVerifier()],
  ['browser entry point, automatic tier', () => createVerifier({ load })],
  ['browser entry point, int2 tier', () => createVerifier({ load, kernel: 'int2' })],
];

describe('zkraft/verifier', () => {
  let prover: Prover;
  let verifiers: readonly (readonly [string, ProofVerifier])[];
  before(async () => {
    prover = await createProver({ backend: 'wasm', threads: 0 });
    verifiers = await Promise.all(entryPoints.map(async ([name, open]) => [name, await open()] as const));
  });
  after(async () => {
    await prover?.close();
    for (const [, verifier] of verifiers ?? []) verifier.close();
  });

  it('createVerifier selects the fastest supported kernel tier unless the caller requests a specific tier', () => {
    const tier = IS_FUSED ? 'fma2' : 'int2';
    assert.deepEqual(
      verifiers.map(([, verifier]) => verifier.tier),
      [tier, tier, 'int2'],
    );
  });

  it('the standalone verifier gives the same result or error as Prover.verify for every kind of mutated proof', async () => {
    const mutated: (readonly [string, Claim])[] = Object.entries(MUTATIONS).map(([mutation, mutate]) => [
      mutation,
      mutate(first, random, second) as Claim,
    ]);
    let rejected = 0;
    for (const [i, [mutation, claim]] of [['none', first] as const, ...mutated].entries()) {
      const expected = await verdict(prover, key, claim);
      if (expected !== true) rejected += 1;
      const sampled = verifiers.filter((_, at) => at === i % verifiers.length);
      for (const [name, verifier] of scaled(sampled, verifiers)) {
        assert.deepEqual(await verdict(verifier, key, claim), expected, `${mutation}, ${name}`);
      }
    }
    assert.ok(rejected >= mutated.length - 1, `only ${rejected} of ${mutated.length} mutated proofs were rejected`);
  });

  it('the verifier rejects invalid keys with the same errors as the prover', async () => {
    const keys = [
      { ...key, vk_delta_2: key.vk_gamma_2 },
      { ...key, IC: key.IC.slice(1) },
      { ...key, protocol: 'plonk' },
    ] as (typeof key)[];
    for (const bad of keys) {
      const expected = await verdict(prover, bad, first);
      for (const [name, verifier] of verifiers) {
        assert.deepEqual(await verdict(verifier, bad, first), expected, name);
        for (const items of [[], [first]]) {
          await assert.rejects(verifier.verifyBatch(bad, items), { code: (expected as ZkraftError).code });
        }
      }
    }
  });

  it('the standalone verifier reports the same invalid items as Prover.verifyBatch in a batch of 70 proofs', async () => {
    const mutate = (i: number, mutation: string): Claim =>
      MUTATIONS[mutation]?.(good[i] as Claim, random, first) as Claim;
    const bad: Readonly<Record<number, Claim>> = {
      3: mutate(3, 'C negated'),
      63: mutate(63, 'a signal + r'),
      66: mutate(66, 'C from another proof'),
    };
    const items = good.map((claim, i) => bad[i] ?? claim);
    const summarize = (found: Awaited<ReturnType<ProofVerifier['verifyBatch']>>) =>
      found.map(({ index, error, confirmed }) => [index, error?.code, error?.message, confirmed]);
    const expected = summarize(await prover.verifyBatch(key, items));
    assert.deepEqual(
      expected.map(([index]) => index),
      [3, 63, 66],
    );
    for (const [name, verifier] of verifiers) {
      assert.deepEqual(summarize(await verifier.verifyBatch(key, items)), expected, name);
      assert.deepEqual(await verifier.verifyBatch(key, []), []);
      assert.deepEqual(await verifier.verifyBatch(key, good), []);
    }
  });

  it('a verifier that has been used with 40 other verification keys still accepts a valid proof', async () => {
    const verifier = await createVerifier({ load });
    for (let i = 0; i < 40; i++) {
      const other = simulatedKey(random, 1);
      const claim = other.prove(random, [BigInt(i)]);
      assert.equal(await verifier.verify(other.key, claim.proof, claim.publicSignals), true);
    }
    assert.equal(await verifier.verify(key, first.proof, first.publicSignals), true);
    verifier.close();
  });

  it('closing a verifier makes both a batch in progress and later calls fail with shutting_down', async () => {
    const verifier = await createVerifier({ load, kernel: 'int2' });
    const batch = verifier.verifyBatch(key, good);
    verifier.close();
    verifier.close();
    await assert.rejects(batch, isCodedError('shutting_down'));
    await assert.rejects(verifier.verify(key, first.proof, first.publicSignals), isCodedError('shutting_down'));
  });
});

describe('kernel loading in the browser entry point', () => {
  let server: StaticHost;
  before(async () => {
    server = await startHost({
      files: {
        '/elsewhere/int2.wasm': await load('int2.wasm'),
        '/pages/int2.wasm': '<!doctype html><title>Fallback page</title>',
        '/large/int2.wasm': 'x'.repeat(5 * 1024 * 1024),
      },
    });
  });
  after(() => server?.close());
  const from = (directory: string) => createVerifier({ kernel: 'int2', kernelUrl: new URL(directory, server.url) });

  it('createVerifier fetches its kernel module from kernelUrl', async () => {
    const verifier = await from('elsewhere');
    assert.equal(await verifier.verify(key, first.proof, first.publicSignals), true);
    verifier.close();
  });

  it('createVerifier fails with backend_unavailable if the kernel file is missing, unreachable, too large or not WebAssembly', async () => {
    await assert.rejects(from('nowhere/'), isCodedError('backend_unavailable', /404.*kernelUrl/));
    await assert.rejects(from('pages/'), isCodedError('backend_unavailable', /not a kernel module.*not WebAssembly/));
    await assert.rejects(from('large/'), isCodedError('backend_unavailable', /more than \d+ bytes/));
    await assert.rejects(
      createVerifier({ kernel: 'int2', kernelUrl: 'http://127.0.0.1:9/' }),
      isCodedError('backend_unavailable', /failed to fetch/),
    );
  });

  it('createVerifier fails with backend_unavailable if the load callback returns nothing, or a truncated or faulty module', async () => {
    const cut = async (file: string) => (await load(file)).subarray(0, 100_000);
    await assert.rejects(createVerifier({ kernel: 'int2', load: cut }), isCodedError('backend_unavailable', /compile/));
    const wrong = async () => withWrongConstant(await load('int2.wasm'));
    await assert.rejects(createVerifier({ kernel: 'int2', load: wrong }), isCodedError('backend_unavailable', /wrong/));
    const nothing = async () => undefined as unknown as Uint8Array;
    await assert.rejects(
      createVerifier({ kernel: 'int2', load: nothing }),
      isCodedError('backend_unavailable', /load/),
    );
  });

  it('if the fma2 module fails to load, createVerifier falls back to int2 unless the caller requested fma2', {
    skip: IS_FUSED ? false : 'fused multiply-add is unavailable',
  }, async () => {
    const integers = async (file: string) => {
      if (file.startsWith('fma2')) throw new TypeError('network unavailable');
      return await load(file);
    };
    const verifier = await createVerifier({ load: integers });
    assert.equal(verifier.tier, 'int2');
    assert.match(verifier.reasons.join('; '), /fma2: network unavailable; int2: known-answer tests passed/);
    assert.equal(await verifier.verify(key, first.proof, first.publicSignals), true);
    verifier.close();
    await assert.rejects(createVerifier({ load: integers, kernel: 'fma2' }), /network unavailable/);
  });

  it('createVerifier fails with config_invalid for an unsupported kernel tier or an invalid kernelUrl', async () => {
    const unknown = { kernel: 'fma8' as 'fma2' };
    for (const create of [createVerifier, createNodeVerifier]) {
      await assert.rejects(create(unknown), isCodedError('config_invalid', /kernel is "fma8"/));
      await assert.rejects(create({ kernelUrl: 'kernels' }), isCodedError('config_invalid', /kernelUrl/));
    }
  });
});

/**
 * Returns a copy of a kernel module with one bit flipped in its last 128 bytes, which hold the exponents used for field
 * inversion.
 */
function withWrongConstant(bytes: Uint8Array): Uint8Array {
  const wrong = bytes.slice();
  const at = wrong.length - 100;
  wrong[at] = (wrong[at] as number) ^ 1;
  return wrong;
}

describe('Prover.warmVerifier', () => {
  it('warmVerifier accepts a valid verification key and rejects an invalid one', async () => {
    await using prover = await createProver({ backend: 'wasm', threads: 1 });
    await prover.warmVerifier(key);
    assert.equal(await prover.verify(key, first.proof, first.publicSignals), true);
    const invalidKey = { ...key, vk_alpha_1: ['1', '1', '1'] } as typeof key;
    await assert.rejects(prover.warmVerifier(invalidKey), isCodedError('vkey_invalid'));
  });
});
