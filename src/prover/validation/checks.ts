/**
 * Runs the circuit validation checks, cheapest first. The checks block their thread. A gateway runs all of them in a child
 * process, and `zkraft circuits` runs the first of them before it uploads the files.
 */
import { createHash } from 'node:crypto';
import { type ErrorCode, witnessLimitText, ZkraftError } from '../../common/core/index.ts';
import { availableMemoryBytes, sha256Hex, startCpuStopwatch } from '../../common/node/index.ts';
import { calculatorBytesOf, estimateCost } from '../artifacts/cost.ts';
import { checkCircuitId, encodeManifest, parseManifest, publicInputPositions } from '../artifacts/manifest.ts';
import { type CircuitCost, type CircuitManifest, type ManifestFile, PUBLIC_SIGNALS_MAX } from '../artifacts/types.ts';
import { type OnStage, readWitness } from '../backends/proof-steps.ts';
import { Scheduler } from '../backends/scheduler.ts';
import { TABLE_BYTES_MAX, WasmBackend } from '../backends/wasm/backend.ts';
import { startThreads } from '../create-prover.ts';
import {
  openR1cs,
  openZkey,
  readChunks,
  readR1csHeader,
  type VerificationKey,
  type ZkeyFile,
} from '../formats/index.ts';
import { checkKeyHeader } from '../formats/proving-key.ts';
import { openFile, selectKernels } from '../node/index.ts';
import { PooledProver } from '../prover.ts';
import { checkFoldedPoints, openKey, openPowers, verifyCeremony } from '../setup/ceremony/index.ts';
import {
  countConstraints,
  requireSameConstraints,
  requireSameHeader,
  requireSameSizes,
} from '../setup/same-circuit.ts';
import type { BoundSignal, CircuitInput, ProveResult, WitnessLimits } from '../types.ts';
import { readCalculator, requireSameCircuit, WitnessCalculator } from '../witness/index.ts';
import { readSignals, signalNameHash } from '../witness/input.ts';
import { calculatorMemoryBytes, withCodeBytes } from '../witness/limits.ts';
import { collectGarbage } from '../witness/node-host.ts';
import { type Binding, declaredBinding, deriveBinding } from './binding.ts';
import { countContributions, describeSetup, uncontributed } from './key-origin.ts';
import { type CircuitNeeds, circuitNeeds, proofBytesOf, requireValidationMemory } from './needs.ts';
import type { PrecheckRequest, ValidatedCircuit, ValidationProgress, ValidationRequest } from './types.ts';

/** CPU time below which the sample proof is timed again, because the first run includes WebAssembly compilation. */
const REPEAT_BELOW_MS = 3_000;
/** Time limit of `precheckCircuit`, of which each call of the calculator gets half. */
const PRECHECK_TIMEOUT_MS = 10_000;
/** Errors of a calculator that may not occur on the validator's machine. */
const LOCAL_ERRORS: readonly ErrorCode[] = [
  'witness_timeout',
  'prover_timeout',
  'witness_memory_exceeded',
  'out_of_memory',
  'backend_unavailable',
];

/** A circuit whose files have passed the checks that need no curve arithmetic on the whole key. */
interface OpenedCircuit
  extends Pick<ValidatedCircuit, 'manifest' | 'vkey'>,
    Pick<CircuitCost, 'witnessBytes' | 'rewrite'> {
  readonly key: ZkeyFile;
  readonly verificationKey: VerificationKey;
  readonly wasm: Uint8Array | undefined;
  readonly witnessLimits: WitnessLimits;
  readonly needs: CircuitNeeds;
}

export async function runValidation(request: ValidationRequest, report: ValidationProgress): Promise<ValidatedCircuit> {
  const { zkey, r1cs, ptau } = request.paths;
  if (ptau !== undefined && r1cs === undefined) {
    const message = 'the key cannot be verified against the ptau file without the r1cs file';
    throw new ZkraftError('invalid_request', message, { field: 'r1cs', remedy: 'add the circuit with --r1cs' });
  }
  report('files', 0);
  const circuit = await openCircuit(request, report);
  const cost = await loadAndProve(circuit, request, report);
  if (r1cs !== undefined) {
    // Free the prover's memory, because verifying the setup needs about as much.
    collectGarbage();
    // A validation uses one core, so that it leaves the others to the gateway.
    const options = { threads: 0, onProgress: (_stage: string, fraction: number) => report('setup', fraction) };
    await (ptau === undefined
      ? checkFoldedPoints({ zkey, r1cs }, options)
      : verifyCeremony({ zkey, r1cs, ptau }, options));
  }
  return { manifest: parseManifest(encodeManifest(circuit.manifest)), vkey: circuit.vkey, cost };
}

/** Makes the checks that read only the headers of the files, and compares the circuit's needs with the limits. */
function checkHeaders(request: ValidationRequest) {
  const { circuitId, paths, base, sampleInput, witnessWiresMax = Number.POSITIVE_INFINITY } = request;
  checkCircuitId(circuitId);
  const key = openZkey(openFile(paths.zkey, 'zkey'));
  const verificationKey = checkHeader(key);
  const { wires } = key.header;
  if (!base && paths.wasm === undefined && wires > witnessWiresMax) {
    const message = `a circuit without a witness calculator takes only witnesses, and this one has ${wires} wires; ${witnessLimitText(witnessWiresMax)}`;
    throw new ZkraftError('circuit_too_large', message, { field: 'wasm' });
  }
  const contributions = countContributions(key);
  if (base) requireSameSizes(key, { wires: base.wires, publics: base.publicSignals.length }, base.circuitId);
  const r1cs = paths.r1cs === undefined ? undefined : readR1csHeader(openFile(paths.r1cs, 'r1cs'));
  if (r1cs) requireSameHeader(key, r1cs);

  const wasm = paths.wasm === undefined ? undefined : readCalculator(openFile(paths.wasm, 'wasm'));
  const size = wasm && { memoryBytes: calculatorMemoryBytes(wasm), fileBytes: wasm.length };
  const needs = circuitNeeds(key, size);
  const steps = { hasSample: (sampleInput ?? request.sampleWitness) !== undefined, hasPtau: paths.ptau !== undefined };
  const spareBytes = request.memoryBytesMax - requireValidationMemory(needs, steps, request.memoryBytesMax);
  // Stay below the process limits, so that a faulty calculator causes `witness_memory_exceeded` or `witness_timeout`.
  const witnessLimits = {
    memoryBytes: (size?.memoryBytes ?? 0) + Math.floor(spareBytes / 2),
    timeoutMs: Math.min(Math.ceil(request.timeoutMs / 2), 30_000 + wires),
  };
  if (paths.ptau !== undefined) openPowers(paths.ptau, openKey(paths.zkey).header.domainSize);
  const { sampleWitness } = request;
  if (sampleWitness) withSample(() => readWitness(openFile(sampleWitness, 'sample_witness'), { key }).values.fill(0));
  return { key, verificationKey, contributions, r1cs, wasm, size, needs, witnessLimits };
}

/** Compiles the calculator, if there is one, and compares it with the key, the signal names and the sample's shape. */
function checkSignals(request: ValidationRequest, { key, r1cs, wasm, witnessLimits }: ReturnType<typeof checkHeaders>) {
  const { circuitId, base, sampleInput, rewriteCalculators = true } = request;
  const { publics } = key.header;
  const calculator = wasm && new WitnessCalculator(wasm, witnessLimits, { rewrite: rewriteCalculators });
  if (calculator) requireSameCircuit(calculator, key.header);
  if (sampleInput) withSample(() => calculator?.checkInput(sampleInput));
  if (base) return { calculator, binding: base };
  if (!calculator) return { calculator, binding: declaredBinding(publics, request) };
  const binding = deriveBinding(calculator, publics, request);
  const bound = publicInputPositions({ circuitId, ...binding }).size;
  if (r1cs && r1cs.publicInputs !== bound) {
    const message = `the r1cs file has ${r1cs.publicInputs} public input values, but ${bound} were found in the witness calculator`;
    const remedy = 'use files from one compilation, and list every public input in public_inputs';
    throw new ZkraftError('invalid_request', message, { field: 'public_inputs', remedy });
  }
  return { calculator, binding };
}

/**
 * Makes the checks of a validation that take seconds for a key of any size, on the calling thread, and throws as the
 * validation would. If this machine lacks the time or the memory for the calculator, leaves the rest to the validator.
 */
export function precheckCircuit(given: PrecheckRequest, localBytes = availableMemoryBytes()): CircuitNeeds {
  const { memoryBytesMax = Number.MAX_SAFE_INTEGER, sampleInput } = given;
  const request = { ...given, memoryBytesMax, timeoutMs: PRECHECK_TIMEOUT_MS };
  let needs: CircuitNeeds | undefined;
  try {
    const headers = checkHeaders(request);
    needs = headers.needs;
    const { key, size: { memoryBytes = 0, fileBytes = 0 } = {} } = headers;
    // An instance touches little of its memory until it computes a witness.
    if (withCodeBytes(0, fileBytes) > localBytes / 2) return needs;
    const grownBytesMax = Math.min(headers.witnessLimits.memoryBytes, Math.max(memoryBytes, localBytes / 2));
    const witnessLimits = { ...headers.witnessLimits, memoryBytes: grownBytesMax };
    const { calculator } = checkSignals(request, { ...headers, witnessLimits });
    if (withCodeBytes(memoryBytes + 32 * key.header.wires, fileBytes) > localBytes / 2) return needs;
    if (sampleInput) withSample(() => calculator?.run(sampleInput).values.fill(0));
    return needs;
  } catch (error) {
    if (needs && LOCAL_ERRORS.includes(ZkraftError.from(error).code)) return needs;
    throw explainForBase(error, request);
  }
}

/** Adds to an error of a replacement key that the key was compared with the default version. */
export function explainForBase(
  thrown: unknown,
  { base, circuitId }: Pick<ValidationRequest, 'base' | 'circuitId'>,
): unknown {
  const { code, message, details } = ZkraftError.from(thrown);
  if (!base || code !== 'zkey_invalid' || details.conflict !== 'r1cs') return thrown;
  const remedy = `if you have changed the circuit, run zkraft circuits add ${circuitId} --circom FILE --zkey FILE --ptau FILE`;
  return new ZkraftError(code, `${message}. set-key checks the key against the default version`, { remedy });
}

async function openCircuit(request: ValidationRequest, report: ValidationProgress): Promise<OpenedCircuit> {
  const { paths, base, sampleInput, rewriteCalculators = true } = request;
  const headers = checkHeaders(request);
  const { key, verificationKey, contributions, wasm, needs, witnessLimits } = headers;
  const { calculator, binding } = checkSignals(request, headers);
  if (paths.r1cs !== undefined) requireSameConstraints(key, openR1cs(openFile(paths.r1cs, 'r1cs')));
  if (sampleInput) withSample(() => calculator?.run(sampleInput));

  const vkey = new TextEncoder().encode(`${JSON.stringify(verificationKey, null, 1)}\n`);
  const described = base ? withoutSetupDetails(base) : describeNewCircuit(request, key, binding);
  const manifest: CircuitManifest = {
    ...described,
    ...(await describeSetup(key, contributions, paths.ptau, (fraction) => report('files', fraction))),
    files: {
      ...described.files,
      zkey: describeFile(paths.zkey, 'zkey', request.zkeyDigest),
      vkey: { digest: sha256Hex(vkey), bytes: vkey.length },
    },
  };
  const rewrite = !calculator
    ? 'none'
    : calculator.isRewritten
      ? 'applied'
      : rewriteCalculators
        ? 'unrecognized'
        : 'off';
  return {
    manifest,
    vkey,
    key,
    verificationKey,
    wasm,
    witnessLimits,
    needs,
    witnessBytes: calculator?.memoryBytes ?? 0,
    rewrite,
  };
}

function checkHeader(key: ZkeyFile): VerificationKey {
  const { publics } = key.header;
  if (publics > PUBLIC_SIGNALS_MAX) {
    const message = `the circuit has ${publics} public signals, and the limit is ${PUBLIC_SIGNALS_MAX}`;
    const remedy = 'make a hash of the values public instead';
    throw new ZkraftError('circuit_too_large', message, { field: 'zkey', remedy });
  }
  try {
    return checkKeyHeader(key);
  } catch (error) {
    // Replace the message, because it suggests --allow-insecure-key, which applies only to local proving.
    throw ZkraftError.from(error).field === 'delta' ? uncontributed('has no phase 2 contribution') : error;
  }
}

const withoutSetupDetails = ({ createdAt: _at, ptauDigest: _digest, ptauFile: _file, ...rest }: CircuitManifest) =>
  rest;

/** Returns the manifest fields that remain the same when the key is replaced. */
function describeNewCircuit(request: ValidationRequest, key: ZkeyFile, binding: Pick<CircuitManifest, keyof Binding>) {
  const { circuitId, owner, paths } = request;
  return {
    version: 1,
    circuitId,
    ...(owner === undefined ? {} : { owner }),
    circuitType: 'custom',
    proofSystem: 'groth16',
    curve: 'bn254',
    ...binding,
    constraints: countConstraints(key),
    wires: key.header.wires,
    files: {
      ...(paths.wasm === undefined ? {} : { wasm: describeFile(paths.wasm, 'wasm') }),
      ...(paths.r1cs === undefined ? {} : { r1cs: describeFile(paths.r1cs, 'r1cs') }),
    },
  } as const;
}

function describeFile(path: string, field: string, digest?: string): ManifestFile {
  const file = openFile(path, field);
  if (digest !== undefined) return { digest, bytes: file.length };
  const hash = createHash('sha256');
  for (const chunk of readChunks(file, { offset: 0, length: file.length }, 2 ** 20)) hash.update(chunk);
  return { digest: hash.digest('hex'), bytes: file.length };
}

/**
 * Loads the key and runs its full check. Then proves the sample input or witness if there is one. All of that runs on this
 * thread, and the cost is the thread's CPU time, so that it does not depend on the machine's load.
 */
async function loadAndProve(
  { manifest, key, verificationKey, wasm, witnessLimits, needs, witnessBytes, rewrite }: OpenedCircuit,
  { circuitId, sampleInput, sampleWitness, memoryBytesMax, timeoutMs }: ValidationRequest,
  report: ValidationProgress,
): Promise<CircuitCost> {
  report('key', 0);
  const sample = sampleInput ?? sampleWitness;
  // Stream the key's points from the file, unless a worker would keep them, and they fit beside a sample proof.
  const spareBytes = (memoryBytesMax - needs.validationBytes.withSample) / 2;
  const tableBytesMax = sample ? Math.floor(Math.min(TABLE_BYTES_MAX, spareBytes)) : 0;
  const selected = await selectKernels('auto');
  const threads = await startThreads(0, 1, async () => ({
    kernels: selected,
    rewriteCalculators: rewrite === 'applied',
  }));
  // The watchdog limits the memory that this process really uses.
  const scheduler = new Scheduler(threads, { queueMax: 1, memoryBytesMax: Number.POSITIVE_INFINITY });
  const backend = new WasmBackend({ selected, circuitsMax: 1, tableBytesMax, isLoadOnly: !sample }, threads, scheduler);
  const { digest } = manifest.files.zkey;
  const readLoadMs = startCpuStopwatch();
  const shared = { digest, circuitId, key, verificationKey };
  const onProgress = (_phase: string, fraction: number) => report('key', fraction / 2);
  const loaded = await backend.withKey(shared, { onProgress }, (loading) => loading);
  // A worker loads the key without the full check.
  const loadMs = Math.ceil(readLoadMs());
  await backend.checkKey(shared, { onProgress: (fraction) => report('key', (1 + fraction) / 2) });
  const cost = {
    ...estimateCost(manifest),
    loadMs,
    // A worker may keep the points in memory although this process streams them.
    keyBytes: loaded.bytes + (needs.plan.isStreamed ? 0 : loaded.streamedBytes) + needs.plan.loadBytes,
    proofBytes: proofBytesOf(
      needs.plan,
      calculatorBytesOf(manifest, { witnessBytes, measured: sampleInput !== undefined }),
    ),
    witnessBytes,
    rewrite,
  };
  if (!sample) return cost;

  report('sample', 0);
  const prover = new PooledProver('wasm', backend, { threads, scheduler });
  const circuit = { digest, circuitId, zkey: key.file, ...(wasm && { wasm }), verificationKey };
  const prove = (onStage: OnStage): Promise<ProveResult> =>
    sample instanceof Uint8Array
      ? prover.proveWitness(circuit, sample, { timeoutMs, onStage })
      : prover.prove(circuit, sample, {
          witnessLimits,
          timeoutMs,
          onStage,
          boundSignals: boundInputs(manifest, sample),
        });
  try {
    const first = await measureProof(prove);
    const times = first.witnessMs + first.proveMs < REPEAT_BELOW_MS ? await measureProof(prove) : first;
    return { ...cost, measured: true, ...times };
  } catch (error) {
    throw sampleError(error);
  }
}

/** Returns the CPU time of a proof that runs on this thread. `proveMs` includes the proof's verification. */
async function measureProof(
  prove: (onStage: OnStage) => Promise<ProveResult>,
): Promise<Pick<CircuitCost, 'witnessMs' | 'proveMs'>> {
  const readMs = startCpuStopwatch();
  const startsMs = { witness: 0, prove: 0, verify: 0 };
  await prove((stage) => {
    startsMs[stage] = readMs();
  });
  return { witnessMs: Math.ceil(startsMs.prove - startsMs.witness), proveMs: Math.ceil(readMs() - startsMs.prove) };
}

/** Returns the sample's public inputs, at the positions that the manifest records. */
function boundInputs({ publicInputs = [] }: CircuitManifest, sample: CircuitInput): BoundSignal[] {
  const given = new Map([...readSignals(sample)].map(([name, values]) => [signalNameHash(name), values]));
  return publicInputs.flatMap(({ nameHash, position }) =>
    (given.get(nameHash) ?? []).map((value, i) => ({ position: position + i, value, isInput: true })),
  );
}

function withSample(use: () => unknown): void {
  try {
    use();
  } catch (error) {
    throw sampleError(error);
  }
}

function sampleError(thrown: unknown): ZkraftError {
  const { code, message, ...quotes } = ZkraftError.from(thrown);
  if (code === 'wtns_invalid') {
    return new ZkraftError(code, `the sample witness cannot be proved: ${message}`, {
      field: 'sample_witness',
      quotes,
    });
  }
  if (code !== 'self_check_failed') {
    return new ZkraftError(code, `the sample input cannot be proved: ${message}`, { field: 'sample_input', quotes });
  }
  return new ZkraftError(
    'circuit_wasm_invalid',
    'the proof of the sample input does not verify, so the witness calculator and the zkey belong to different circuits or one is damaged, or the sample violates a constraint that the calculator does not check',
    {
      field: 'wasm',
      remedy:
        'use files from one compilation, and chunks of one key; if the circuit was compiled with --sanity_check 0, check the sample',
    },
  );
}
