/** A harness that computes complete proofs on the test thread, with one kernel tier and given blinding factors. */

import assert from 'node:assert/strict';
import { viewOf, writeInteger } from '../../src/common/index.ts';
import {
  type BlindingContext,
  batchAreaBytes,
  blindMsms,
  computeMsm,
  computeQuotient,
  estimateMsms,
  type IncrementalMsms,
  IncrementalProver,
  type MsmPart,
  type PreparedCircuit,
  partWorkBytes,
  proveGroth16,
  publicSignalsOf,
  type RandomSource,
  scalarsOffset,
  sumParts,
  WasmHost,
  WasmThread,
  writeWitness,
} from '../../src/prover/backends/wasm/index.ts';
import { type BinaryFile, type Groth16Proof, parseWtns, type Witness } from '../../src/prover/formats/index.ts';
import { selectKernels } from '../../src/prover/node/index.ts';
import { Verifier } from '../../src/prover/pairing/verifier.ts';
import { loadTier, type TierName } from './kernels.ts';
import { keyRequest } from './key-request.ts';
import { allParts } from './msm-parts.ts';
import type { Blinding } from './reference-prover.ts';

const curve = await Verifier.create((await selectKernels('auto')).kernel);

/** Returns a context whose random source yields r and then s of each blinding, and throws on any further call. */
export function fixedBlinding(...blindings: readonly Blinding[]): BlindingContext {
  const draws = blindings.flatMap(({ r, s }) => [r, s]);
  const random: RandomSource = (bytes) => {
    for (let at = 0; at < bytes.length; at += 32) {
      const drawn = draws.shift();
      if (drawn === undefined) throw new Error('the prover sampled more than two random values for a proof');
      writeInteger(viewOf(bytes), at, drawn);
    }
  };
  return { curve, random };
}

/**
 * How a key's points are stored: in memory (`plain`), in memory together with precomputed multiples (`precomputed`), or
 * only in the key file (`streamed`).
 */
export type TableKind = 'plain' | 'precomputed' | 'streamed';

/** Number of bytes after a scratch area that `proveInParts` checks for stray writes. */
const GUARD_BYTES = 4096;
const GARBAGE = 0xa5;

interface IncrementalProof extends Pick<IncrementalMsms, 'sharing'> {
  readonly proof: Groth16Proof;
}

export class ProofHarness {
  readonly #host: WasmHost;
  readonly #thread: WasmThread;
  readonly #circuit: PreparedCircuit;
  readonly #witness: Witness;

  /**
   * Prepares `zkey` with the kernel tier `name`. `wtns` is the witness that `prove` and `proveInParts` use. The key and
   * the proofs are placed after `unusedBytes` of the memory.
   */
  static async create(
    name: TierName,
    zkey: BinaryFile,
    wtns: Uint8Array,
    tables: TableKind = 'precomputed',
    unusedBytes = 0,
  ): Promise<ProofHarness> {
    const host = await WasmHost.create({
      selected: await loadTier(name),
      circuitsMax: 1,
      tableBytesMax: tables === 'streamed' ? 0 : undefined,
    });
    host.allocate(unusedBytes);
    const thread = await WasmThread.create(host.threadData);
    const key = await host.use(keyRequest(name, zkey), thread.runner).ready;
    if (tables === 'precomputed') await key.precomputeAll();
    return new ProofHarness(host, thread, key.circuit, parseWtns(wtns));
  }

  private constructor(host: WasmHost, thread: WasmThread, circuit: PreparedCircuit, witness: Witness) {
    this.#host = host;
    this.#thread = thread;
    this.#circuit = circuit;
    this.#witness = witness;
  }

  get circuit(): PreparedCircuit {
    return this.#circuit;
  }

  /** Returns a harness for the same key whose MSMs process at most `partPoints` points at a time. */
  withPartPoints(partPoints: number): ProofHarness {
    return new ProofHarness(this.#host, this.#thread, { ...this.#circuit, partPoints }, this.#witness);
  }

  get publicSignals(): string[] {
    return publicSignalsOf(this.#circuit, this.#witness);
  }

  verify(...claim: Parameters<WasmThread['verify']>): Promise<boolean> {
    return this.#thread.verify(...claim);
  }

  /** Proves the witness passed to `create`, using the single-threaded code path. */
  prove(blinding: Blinding): Groth16Proof {
    return this.#proveFrom(this.#witness, blinding);
  }

  /** Creates a prover that computes each proof incrementally from the previous one. */
  incremental(): { prove(wtns: Uint8Array, blinding: Blinding): IncrementalProof; readonly at: number; end(): void } {
    const { kernels } = this.#thread;
    const area = this.#host.allocate(batchAreaBytes(this.#circuit));
    const prover = new IncrementalProver(kernels, this.#circuit, area.at);
    prover.reset();
    return {
      prove: (wtns, blinding) => {
        const { msms, sharing } = prover.computeMsms(parseWtns(wtns));
        return { proof: blindMsms(this.#circuit, msms, fixedBlinding(blinding)), sharing };
      },
      at: area.at,
      end: () => this.#host.free(area),
    };
  }

  /** Proves the witness `wtns`, using the single-threaded code path. */
  proveFrom(wtns: Uint8Array, blinding: Blinding): Groth16Proof {
    return this.#proveFrom(parseWtns(wtns), blinding);
  }

  #proveFrom(witness: Witness, blinding: Blinding): Groth16Proof {
    const { kernels } = this.#thread;
    const area = this.#host.allocate(this.#circuit.proof.bytes);
    try {
      return proveGroth16(kernels, this.#circuit, witness, area.at, fixedBlinding(blinding));
    } finally {
      this.#host.free(area);
    }
  }

  /** Simulates a multi-threaded proof. `split` is either a list of MSM parts or a thread count. */
  proveInParts(blinding: Blinding, split: number | readonly MsmPart[]): Groth16Proof {
    const { kernels } = this.#thread;
    const circuit = this.#circuit;
    return this.#withScratch(circuit.proof.bytes, (at) => {
      writeWitness(kernels, circuit, this.#witness, at);
      const parts =
        typeof split === 'number' ? allParts(estimateMsms(kernels, circuit, at), new Array(split).fill(0)) : split;
      computeQuotient(kernels, circuit, at);
      const results = parts.map((part) =>
        this.#withScratch(
          partWorkBytes(kernels, circuit, circuit.tables[part.name], part.to - part.from),
          (workAt) => ({
            name: part.name,
            point: computeMsm(kernels, circuit, part, at + scalarsOffset(circuit, part.name), workAt).point,
          }),
        ),
      );
      return blindMsms(circuit, sumParts(results), fixedBlinding(blinding));
    });
  }

  /**
   * Allocates a scratch area of size `bytes`, fills the area with garbage and passes its address to `use`. Asserts that
   * `use` does not write past the end of the area.
   */
  #withScratch<T>(bytes: number, use: (at: number) => T): T {
    const area = this.#host.allocate(bytes + GUARD_BYTES);
    const contents = Buffer.from(this.#host.kernels.memory.buffer, area.at, area.bytes).fill(Buffer.of(GARBAGE));
    try {
      const result = use(area.at);
      assert.ok(
        contents.subarray(bytes).every((byte) => byte === GARBAGE),
        'the prover wrote beyond its scratch space',
      );
      return result;
    } finally {
      this.#host.free(area);
    }
  }
}
