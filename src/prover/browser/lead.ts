/** The calls of the lead: the worker that computes the witness and the quotient, and blinds and verifies the proof. */

import { sha256 } from '@noble/hashes/sha2';
import { bytesToHex } from '@noble/hashes/utils';
import { invariant, secureRandomBytes } from '../../common/core/index.ts';
import { readWitness, selfCheck } from '../backends/proof-steps.ts';
import {
  blindMsms,
  computeQuotient,
  type KeyPlan,
  type MsmName,
  type PartResult,
  planKey,
  planWorkBytes,
  pointSource,
  publicSignalsOf,
  type QuotientPlan,
  quotientBuilder,
  requireMatchingHeader,
  scalarsOffset,
  sumParts,
  writeWitness,
} from '../backends/wasm/groth16/core.ts';
import type { CircuitInput, KeyPolicy, ProofClaim } from '../claims.ts';
import {
  type DiskFile,
  normalizeVerificationKey,
  openZkey,
  type VerificationKey,
  type Witness,
  type ZkeyFile,
} from '../formats/index.ts';
import { checkKeyHeader } from '../formats/proving-key.ts';
import { admitVerificationKey, checkVerificationKey } from '../formats/verification-key.ts';
import { WORDS_BYTES } from '../kernels/core.ts';
import { PortableCalculator, readCalculator, requireSameCircuit } from '../witness/calculator.ts';
import { blobFile, discard, readBlob } from './blob-files.ts';
import type { Share } from './protocol.ts';
import type { WorkerKernels } from './shard.ts';
import { stripesOf } from './stripes.ts';

/** The source of a witness. `random` satisfies no constraint, and serves only to warm the prover. */
export type WitnessSource =
  | { readonly input: CircuitInput }
  | { readonly wtns: Uint8Array | Blob }
  | { readonly random: true };

interface OfKey {
  readonly id: string;
}

interface LeadKey {
  readonly plan: KeyPlan;
  readonly shards: number;
  calculator?: PortableCalculator;
  quotient?: QuotientPlan;
  verificationKey?: VerificationKey;
}

/** Number of nonzero wires in a random witness: enough to have the browser optimize the MSMs. */
const RANDOM_WIRES = 8192;
const UNLIMITED = { tableBytesMax: Number.POSITIVE_INFINITY, memoryBytesMax: Number.POSITIVE_INFINITY };

export function leadCalls({ kernels, regions, verifier }: WorkerKernels) {
  const keys = new Map<string, LeadKey>();
  /** The witness between the calls `witness` and `quotient`. */
  let pending: Witness | undefined;

  function keyOf(id: string): LeadKey {
    const key = keys.get(id);
    invariant(key, 'the lead must open a key before it uses the key');
    return key;
  }

  return {
    /** Reads a key's header. Throws `zkey_invalid` or `zkey_curve_unsupported`. */
    'read-header': ({ zkey }: { readonly zkey: Blob }): ZkeyFile => openZkey(blobFile(zkey, 'zkey')),

    open({ id, key, shards }: OfKey & { readonly key: ZkeyFile; readonly shards: number }): void {
      keys.set(id, { plan: planKey(kernels, key, UNLIMITED), shards });
    },

    /** Compiles the witness calculator that later proofs with this key use. */
    calculator({ id, wasm }: OfKey & { readonly wasm: Blob }): void {
      const host = { sha256Hex: (bytes: Uint8Array) => bytesToHex(sha256(bytes)) };
      const calculator = new PortableCalculator(readCalculator(blobFile(wasm, 'wasm')), host);
      requireSameCircuit(calculator, keyOf(id).plan);
      keyOf(id).calculator = calculator;
    },

    /** Computes the witness, and returns the scalars of the MSMs over it. The call `quotient` must follow. */
    witness(call: OfKey & WitnessSource) {
      const key = keyOf(call.id);
      pending = witnessOf(key, call);
      const { values } = pending;
      const names = ['b2', 'a', 'c'] as const;
      const shares = names.flatMap((name) => sharesOf(key, name, values.subarray(scalarsOffset(key.plan, name))));
      return { publicSignals: publicSignalsOf(key.plan, pending), shares };
    },

    /** Returns the scalars of the H points, and wipes the witness. The first call validates the key's coefficients. */
    quotient({ id }: OfKey) {
      const witness = pending;
      invariant(witness, 'the witness must precede the quotient');
      pending = undefined;
      let area: ReturnType<typeof regions.allocate> | undefined;
      try {
        const key = keyOf(id);
        const { plan } = key;
        key.quotient ??= loadQuotient(plan.key);
        area = regions.allocate(plan.proof.quotient + key.quotient.workBytes);
        writeWitness(kernels, plan, witness, area.at);
        computeQuotient(kernels, { proof: plan.proof, quotient: key.quotient }, area.at);
        return {
          shares: sharesOf(key, 'h', new Uint8Array(kernels.memory.buffer, area.at + scalarsOffset(plan, 'h'))),
        };
      } finally {
        discard(witness.values.fill(0));
        if (area) regions.free(area, { wipe: true });
      }
    },

    /** Validates what no other call does, and applies the key policy. Throws `key_refused` or `zkey_invalid`. */
    check({ id, allowInsecureKey }: OfKey & KeyPolicy): void {
      const key = keyOf(id);
      key.quotient ??= loadQuotient(key.plan.key);
      if (key.verificationKey === undefined) {
        const contained = normalizeVerificationKey(checkKeyHeader(key.plan.key, { allowInsecureKey: true }));
        requireMatchingHeader(verifier, key.plan.key, contained);
        key.verificationKey = contained;
      }
      if (allowInsecureKey !== true) checkVerificationKey(key.verificationKey);
    },

    /** Sums the shards' results, and blinds and verifies the proof. Throws `self_check_failed`. */
    async finish(
      call: OfKey & { readonly parts: PartResult[]; readonly publicSignals: string[] },
    ): Promise<ProofClaim> {
      const { plan, verificationKey } = keyOf(call.id);
      invariant(verificationKey, 'a key must be checked before its first proof');
      const proof = blindMsms(plan, sumParts(call.parts), { curve: verifier });
      const claim = { proof, publicSignals: call.publicSignals };
      const checker = { verify: async (...args: [unknown, unknown, unknown]) => verifier.verify(...args) };
      await selfCheck(checker, { verificationKey, circuitId: 'the circuit' }, claim, () => {});
      return claim;
    },

    verify({ claim, ...policy }: KeyPolicy & { readonly claim: Readonly<Record<string, unknown>> }): boolean {
      return verifier.verify(admitVerificationKey(claim.verificationKey, policy), claim.proof, claim.publicSignals);
    },
  };

  function loadQuotient(key: ZkeyFile): QuotientPlan {
    // The builder reads the section twice in small pieces, and each read of a Blob is a request to another process.
    const file = readBlob(key.file as DiskFile, key.ranges.coefficients);
    const ranges = { ...key.ranges, coefficients: { offset: 0, length: file.length } };
    const builder = quotientBuilder(kernels, { ...key, file, ranges });
    const { at } = regions.allocate(builder.planBytes);
    const work = regions.allocate(planWorkBytes(kernels));
    const plan = builder.write(kernels, at, work.at);
    regions.free(work, { wipe: false });
    discard(file);
    return plan;
  }
}

function witnessOf({ plan, calculator }: LeadKey, source: WitnessSource): Witness {
  if ('input' in source) {
    invariant(calculator, 'a calculator must be compiled before it runs');
    return calculator.run(source.input);
  }
  if ('wtns' in source) {
    const { wtns } = source;
    try {
      return readWitness(wtns instanceof Blob ? blobFile(wtns, 'wtns') : wtns, plan);
    } finally {
      if (wtns instanceof Uint8Array) wtns.fill(0);
    }
  }
  const { wires } = plan;
  const values = new Uint8Array(wires * WORDS_BYTES);
  // A value of 31 bytes is a field element.
  const random = secureRandomBytes(31 * RANDOM_WIRES);
  for (let i = 0; i < RANDOM_WIRES; i++) {
    values.set(random.subarray(31 * i, 31 * i + 31), WORDS_BYTES * Math.floor((i * wires) / RANDOM_WIRES));
  }
  return { wires, values };
}

/** Divides the scalars of an MSM among the shards. `all` begins with the scalar of the first point. */
function sharesOf({ plan, shards }: LeadKey, name: MsmName, all: Uint8Array): Share[] {
  return Array.from({ length: shards }, (_, shard) => {
    const { stripes, total } = stripesOf(pointSource(plan.key, name).to, shard, shards);
    const scalars = new Uint8Array(total * WORDS_BYTES);
    for (const { from, to, at } of stripes) {
      scalars.set(all.subarray(from * WORDS_BYTES, to * WORDS_BYTES), at * WORDS_BYTES);
    }
    return { name, shard, scalars };
  });
}
