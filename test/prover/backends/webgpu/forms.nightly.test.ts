/** Whole proofs in every form of the shaders. A software adapter compiles straight-line formulas for many minutes. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { after, before, describe } from 'node:test';
import { R } from '../../../../src/common/index.ts';
import { blindAll } from '../../../../src/prover/backends/wasm/groth16/blind.ts';
import { readMsmResults } from '../../../../src/prover/backends/webgpu/groth16/msm-result.ts';
import { FORM_NAMES } from '../../../../src/prover/backends/webgpu/wgsl/index.ts';
import { poseidon2Reference } from '../../../../src/prover/bn254/index.ts';
import { merkleInput } from '../../../../src/prover/circuits/merkle/index.ts';
import {
  encodeWtns,
  openZkey,
  parseWtns,
  type VerificationKey,
  witnessValue,
} from '../../../../src/prover/formats/index.ts';
import { WitnessCalculator } from '../../../../src/prover/witness/index.ts';
import { benchCircuit } from '../../../support/bench-circuits.ts';
import { cachedCompile, cachedSetup, merkleSource } from '../../../support/compiled-circuits.ts';
import { withoutFolded } from '../../../support/folded-points.ts';
import { onEachGpuAdapter } from '../../../support/gpu-adapters.ts';
import { SeededRandom } from '../../../support/seeded-random.ts';
import { SmallMerkleTree } from '../../../support/small-tree.ts';
import { closeSnarkjs, snarkjsVerify } from '../../../support/snarkjs-oracle.ts';
import { fixedBlinding, ProofHarness } from '../../../support/wasm-proofs.ts';
import type { KeyRequest, KeyResult, Request } from './resident-key-body.ts';

const BODY = new URL('./resident-key-body.js', import.meta.url);
const random = new SeededRandom(144);
const BLINDING = { r: random.bigintBelow(R), s: random.bigintBelow(R) };

interface Case {
  readonly name: string;
  readonly request: KeyRequest;
  readonly verificationKey: VerificationKey;
  /** The CPU's proof of each witness. */
  readonly claims: readonly { readonly proof: unknown; readonly signals: string[] }[];
}

async function caseOf(
  name: string,
  zkey: Uint8Array,
  verificationKey: VerificationKey,
  files: Uint8Array[],
  calls: number[][],
): Promise<Case> {
  const cpu = await ProofHarness.create('int2', zkey, files[0] as Uint8Array, 'plain');
  const claims = files.map((wtns) => ({
    proof: cpu.proveFrom(wtns, BLINDING),
    signals: Array.from({ length: cpu.circuit.publics }, (_, i) => `${witnessValue(parseWtns(wtns), i + 1)}`),
  }));
  const witnesses = Buffer.concat(files.map((wtns) => parseWtns(wtns).values));
  return { name, request: { zkey, witnesses, calls }, verificationKey, claims };
}

async function check(cases: readonly Case[], results: readonly KeyResult[]): Promise<void> {
  for (const [i, { name, request, verificationKey, claims }] of cases.entries()) {
    const { msms, kept, dirty } = results[i] as KeyResult;
    assert.ok(kept > 0 && dirty === 0, `${name}: ${dirty} of ${kept} working buffers are not wiped`);
    for (const ofCall of msms.map(readMsmResults)) {
      assert.equal(ofCall.length, claims.length);
      for (const [j, { proof, signals }] of claims.entries()) {
        const [found] = blindAll(
          { key: openZkey(request.zkey) },
          [ofCall[j] ?? assert.fail()],
          fixedBlinding(BLINDING),
        );
        assert.deepEqual(found, proof, `${name}, proof ${j}`);
        assert.ok(await snarkjsVerify(verificationKey, signals, found ?? assert.fail()), `${name}, proof ${j}`);
      }
    }
  }
}

describe('proofs from the GPU', () => {
  let merkle: Case[];
  let sha256: Case;
  before(async () => {
    const { r1cs, wasm } = await cachedCompile(merkleSource(2));
    const { zkey, verificationKey } = await cachedSetup(r1cs);
    const tree = new SmallMerkleTree(poseidon2Reference, [1n, 2n, 3n, 4n], 2);
    const files = [0, 1, 2, 2, 3].map((leafIndex) => {
      const input = merkleInput({
        leaf: BigInt(leafIndex + 1),
        leafIndex,
        externalHash: 7n,
        path: tree.path(leafIndex),
      });
      return encodeWtns(new WitnessCalculator(wasm).run(input));
    });
    merkle = [
      await caseOf('a folded Merkle key', zkey, verificationKey, files, [[4, 1]]),
      await caseOf('a standard Merkle key', withoutFolded(zkey), verificationKey, files, [[5], [1, 3, 1]]),
    ];
    const paths = await benchCircuit('sha256');
    const key = JSON.parse(readFileSync(paths.verificationKey, 'utf8'));
    sha256 = await caseOf('sha256', readFileSync(paths.zkey), key, [readFileSync(paths.wtns)], [[1]]);
  });
  after(closeSnarkjs);

  for (const form of FORM_NAMES) {
    onEachGpuAdapter(
      `snarkjs accepts a Merkle batch and sha256 in the ${form} form, and with fixed blinding they equal the CPU's`,
      async (run) => {
        // `sha256` gets no room for multiples, which a software adapter would compute for many minutes.
        const cases = [merkle[0] as Case, sha256];
        const keys = cases.map(({ name, request }) => ({
          ...request,
          memoryBytesMax: name === 'sha256' ? 1 : 2 ** 26,
        }));
        await check(cases, await run<KeyResult[]>(BODY, { form, keys } satisfies Request));
      },
      { timeoutMs: 3_600_000 },
    );
  }

  onEachGpuAdapter(
    'a batch that needs several rounds gives the same proofs',
    async (run) => {
      // A round then holds four of the five proofs. With less memory it would hold one, and have no differences.
      const keys = merkle.map(({ request }) => ({ ...request, memoryBytesMax: 2 ** 24 }));
      const request: Request = { form: 'interpreted', keys };
      await check(merkle, await run<KeyResult[]>(BODY, request));
    },
    { tooSlow: ['swiftshader'] },
  );
});
