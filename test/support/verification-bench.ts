/** A test harness that runs the WebAssembly verifier directly, with one prepared key in a private memory. */
import { randomBytes } from 'node:crypto';
import type { ErrorCode } from '../../src/common/index.ts';
import type { VerificationKey } from '../../src/prover/formats/index.ts';
import { type BatchItem, batchWorkBytes, type InvalidItem, verifyBatch } from '../../src/prover/pairing/batch.ts';
import { preparationBytes, prepareVerificationKey } from '../../src/prover/pairing/prepared-key.ts';
import { verificationWorkBytes, verify } from '../../src/prover/pairing/verify.ts';
import { thrownCode } from './coded-errors.ts';
import { FREE_AT, laneKernels } from './kernels.ts';

const PAGE = 65_536;

export interface VerificationBench {
  verify(item: BatchItem): boolean;
  /** Verifies a proof, but returns the error code instead of throwing if the input is malformed. */
  outcome(item: BatchItem): boolean | ErrorCode;
  batch(items: readonly BatchItem[], random?: (count: number) => Uint8Array): InvalidItem[];
}

/** Prepares `key` and allocates memory for batches of up to `batchSizeMax` proofs. */
export async function verificationBench(key: VerificationKey, batchSizeMax = 64): Promise<VerificationBench> {
  const kernels = await laneKernels(16);
  const reserve = (end: number): void => {
    const missing = end - kernels.memory.buffer.byteLength;
    if (missing > 0) kernels.memory.grow(Math.ceil(missing / PAGE));
  };
  reserve(FREE_AT + preparationBytes(kernels, key.nPublic));
  const prepared = prepareVerificationKey(kernels, key, FREE_AT);
  const work = prepared.end;
  reserve(work + Math.max(verificationWorkBytes(kernels, prepared), batchWorkBytes(kernels, prepared, batchSizeMax)));
  const verifyOne = ({ proof, publicSignals }: BatchItem) => verify(kernels, prepared, proof, publicSignals, work);
  return {
    verify: verifyOne,
    outcome(item) {
      let isValid = false;
      const code = thrownCode(() => {
        isValid = verifyOne(item);
      });
      return code ?? isValid;
    },
    batch: (items, random = randomBytes) => verifyBatch(kernels, prepared, items, random, work),
  };
}
