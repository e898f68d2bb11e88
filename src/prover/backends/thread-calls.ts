/** Executes proving tasks one at a time, in a worker thread or on the calling thread. */
import { invariant, ZkraftError } from '../../common/index.ts';
import type { ProverBackend, ProvingKey } from './backend.ts';
import { snarkjsBackend } from './snarkjs/index.ts';
import { requireWasmThread, sumParts, type WasmThread } from './wasm/index.ts';
import { blindSlice, generateSliceWitnesses } from './webgpu/gpu-proving.ts';
import { proveSlice } from './wasm/slice.ts';
import { statementInput } from '../circuits/merkle/statements.ts';
import { type BinaryFile, type Groth16Proof, parseWtns, readRange, type Witness } from '../formats/index.ts';
import type { BackendName, ProveStage } from '../types.ts';
import type { BuiltInWitnesses } from '../witness/generator.ts';
import { WitnessProvider } from '../witness/provider.ts';
import type {
  BlindSliceResult,
  ProofResult,
  ProofTask,
  ProvingTask,
  SharedCircuit,
  SliceResult,
  VerifyBatchResult,
  WitnessResult,
  WitnessSliceResult,
} from '../threads/tasks.ts';
import { selfCheckError } from '../threads/tasks.ts';

type OnStage = (stage: ProveStage) => void;

export class TaskHandler {
  readonly #witnesses: WitnessProvider;
  readonly #wasm: WasmThread | undefined;

  /** Creates a handler. If `wasm` is undefined, tasks for the `wasm` backend fail. */
  constructor(wasm: WasmThread | undefined, builtIns: BuiltInWitnesses) {
    this.#wasm = wasm;
    this.#witnesses = new WitnessProvider(builtIns);
  }

  async handle(task: ProvingTask, onStage: OnStage): Promise<unknown> {
    switch (task.kind) {
      case 'warm':
        await this.#backend(task.backend).warm(task.verificationKey ?? task.circuit?.verificationKey);
        if (task.circuit) await this.#witnesses.warm(task.circuit);
        return undefined;
      case 'prove':
      case 'prove-merkle':
      case 'prove-witness':
        return task.witnessOnly ? await this.#writeWitness(task, onStage) : await this.#prove(task, onStage);
      case 'verify':
        return await this.#backend(task.backend).verify(task.verificationKey, task.proof, task.publicSignals);
      case 'verify-batch': {
        const bad = await this.#backend(task.backend).verifyBatch(task.verificationKey, task.items);
        return bad.map(({ error, ...rest }) =>
          error ? { ...rest, error: error.toJSON() } : rest,
        ) satisfies VerifyBatchResult;
      }
      case 'prove-slice':
        return (await proveSlice(requireWasmThread(this.#wasm), this.#witnesses, task)) satisfies SliceResult;
      case 'witness-slice':
        return (await generateSliceWitnesses(this.#witnesses, task)) satisfies WitnessSliceResult;
      case 'blind-slice':
        return (await blindSlice(requireWasmThread(this.#wasm), task)) satisfies BlindSliceResult;
      case 'prepare':
        return requireWasmThread(this.#wasm).prepare(task.piece);
      case 'proof-step':
        return requireWasmThread(this.#wasm).runStep(task.circuit, task.step, task.areaAt);
      case 'finish': {
        const { circuit, parts, publicSignals } = task;
        invariant(circuit.prepared, 'the circuit must be prepared before proving');
        const startedAtMs = performance.now();
        const proof = requireWasmThread(this.#wasm).blind(circuit.prepared, sumParts(parts));
        const assembledAtMs = performance.now();
        return await this.#selfCheck(task.backend, circuit, { proof, publicSignals }, onStage, {
          witnessMs: 0,
          proveMs: assembledAtMs - startedAtMs,
        });
      }
    }
  }

  #backend(name: BackendName): ProverBackend {
    if (name === 'snarkjs') return snarkjsBackend;
    if (name === 'wasm') return requireWasmThread(this.#wasm);
    throw new ZkraftError(
      'backend_unavailable',
      `backend ${name} cannot run in a proving thread; use wasm or snarkjs`,
      {
        field: 'backend',
      },
    );
  }

  async #writeWitness(task: ProofTask, onStage: OnStage): Promise<WitnessResult> {
    const { circuit, areaAt } = task;
    invariant(areaAt !== undefined, 'a witness-only task requires a memory region for the witness');
    onStage('witness');
    const { witness, witnessMs } = await this.#witness(task);
    try {
      return { publicSignals: requireWasmThread(this.#wasm).begin(circuit.key.header, witness, areaAt), witnessMs };
    } finally {
      witness.values.fill(0);
    }
  }

  async #witness(task: ProofTask): Promise<{ witness: Witness; witnessMs: number }> {
    const startedAtMs = performance.now();
    const witness =
      task.kind === 'prove-witness'
        ? readWitness(task.wtns, task.circuit)
        : await this.#witnesses.create(
            task.circuit,
            task.kind === 'prove' ? task.input : statementInput(task.statement),
          );
    return { witness, witnessMs: performance.now() - startedAtMs };
  }

  /** Generates the witness, creates the proof and verifies it. */
  async #prove(task: ProofTask, onStage: OnStage): Promise<ProofResult> {
    const { circuit } = task;
    onStage('witness');
    const { witness, witnessMs } = await this.#witness(task);
    const startedAtMs = performance.now();
    onStage('prove');
    let result: UnverifiedProof;
    try {
      result = await this.#backend(task.backend).prove(keyOf(circuit, task.areaAt), witness);
    } finally {
      // Wipe this copy of the witness. The witness calculator's memory may still hold another copy.
      witness.values.fill(0);
    }
    return await this.#selfCheck(task.backend, circuit, result, onStage, {
      witnessMs,
      proveMs: performance.now() - startedAtMs,
    });
  }

  /** Verifies a new proof before it leaves the thread. Throws `self_check_failed` if the proof is invalid. */
  async #selfCheck(
    backend: BackendName,
    circuit: SharedCircuit,
    { proof, publicSignals }: UnverifiedProof,
    onStage: OnStage,
    times: { readonly witnessMs: number; readonly proveMs: number },
  ): Promise<ProofResult> {
    const startedAtMs = performance.now();
    onStage('verify');
    const { verificationKey, circuitId } = circuit;
    const counted = publicSignals.length === verificationKey.nPublic;
    try {
      if (!counted || !(await this.#backend(backend).verify(verificationKey, proof, publicSignals))) {
        throw selfCheckError(circuitId);
      }
    } catch (error) {
      // A corrupt key can produce a point outside the subgroup, which the verifier reports as a malformed proof.
      throw ZkraftError.from(error).code === 'proof_malformed' ? selfCheckError(circuitId) : error;
    }
    return { proof, publicSignals, ...times, verifyMs: performance.now() - startedAtMs };
  }
}

interface UnverifiedProof {
  readonly proof: Groth16Proof;
  readonly publicSignals: readonly string[];
}

/** Parses a .wtns file. If the file is rejected, wipes the bytes that were read. */
function readWitness(wtns: BinaryFile, { key: { header } }: SharedCircuit): Witness {
  const bytes = readRange(wtns);
  try {
    const witness = parseWtns(bytes);
    if (witness.wires === header.wires) return witness;
    const message = `the witness has ${witness.wires} wires, but the zkey has ${header.wires}; use a witness and a zkey of the same circuit`;
    throw new ZkraftError('wtns_invalid', message, { field: 'wtns' });
  } catch (error) {
    bytes.fill(0);
    throw error;
  }
}

function keyOf(circuit: SharedCircuit, areaAt: number | undefined): ProvingKey {
  const { digest, key, prepared } = circuit;
  return {
    digest,
    zkey: key.file,
    ...(prepared === undefined ? {} : { prepared: { circuit: prepared, ...(areaAt === undefined ? {} : { areaAt }) } }),
  };
}
