/**
 * `zkraft/snarkjs` in a browser. The `groth16` functions use `zkraft/prover/browser`, or the original snarkjs where
 * that prover cannot start. Everything else is forwarded. Importing this module starts no worker. It runs only as
 * dist/bundles/browser/snarkjs.js. See docs/guides/browser.md.
 */
import { ZkraftError } from '../../common/core/index.ts';
import { type BrowserFile, type BrowserProveOptions, type BrowserProver, createProver } from '../browser/index.ts';
import { prefetchScriptFile } from '../browser/worker-scripts.ts';
import { parseProof, parsePublicSignals } from '../formats/core.ts';
import type { CircuitInput } from '../types.ts';
import { directoryUrl } from '../verifier/kernel-files.ts';
import { cloneableInput } from '../witness/input.ts';
import { toFileSource, type ZKArtifact } from './arguments.ts';
import { loadOriginal } from './browser-original.ts';
import { type Curve, curveDefiner, curveGlobals, forwardAll } from './forwarding.ts';
import { type Call, Groth16Rules, lazily } from './rules.ts';

/** The settings are globals, because the callers are libraries, and snarkjs's signatures have no parameter for them. */
const settings = globalThis as { ZKRAFT_ASSETS_URL?: unknown; ZKRAFT_ALLOW_INSECURE_KEY?: unknown };

// biome-ignore lint/suspicious/noConsole: a browser has no other channel for warnings.
const warn = (message: string, code: string): void => console.warn(`[${code}] ${message}`);

const sharedOriginal = lazily(loadOriginal);

/** The functions whose first argument is a circuit's input, which snarkjs copies before its first `await`. */
const TAKES_INPUT = ['fullProve', 'calculate', 'debug'];

const original = forwardAll(async (space, name, args) => {
  if (TAKES_INPUT.includes(name)) args[0] = cloneableInput(args[0] as CircuitInput);
  const snarkjs = await sharedOriginal();
  try {
    return await snarkjs[space]?.[name]?.(...args);
  } finally {
    defineCurve();
  }
});

let prover: BrowserProver | undefined;
/** Number of times that the prover could not start. */
let failures = 0;
/** Settles when all calls so far have ended. */
let turn: Promise<unknown> = Promise.resolve();

/** Runs one call at a time, as the prover would. snarkjs has no queue limit, and callers often start all proofs at once. */
function inTurn<T>(run: () => Promise<T>): Promise<T> {
  const result = turn.then(run);
  turn = result.then(
    () => {},
    () => {},
  );
  return result;
}

function assetsUrl(): URL | undefined {
  // An element with this ID is also a global, and must not choose the script that receives the secrets.
  const { ZKRAFT_ASSETS_URL: url } = settings;
  return typeof url === 'string' || url instanceof URL ? directoryUrl(url, 'ZKRAFT_ASSETS_URL') : undefined;
}

prefetchScriptFile(assetsUrl);

/** Calls `use` with the shared prover. Resolves to undefined if the prover cannot start, or cannot restart its workers. */
function withProver<T>(use: (prover: BrowserProver) => Promise<T>): Promise<T | undefined> {
  const earlierFailures = failures;
  return inTurn(async () => {
    // An attempt to start can last until its deadline, so the calls that waited for it share its failure.
    if (failures > earlierFailures) return undefined;
    try {
      prover ??= await createProver({ assetsUrl: assetsUrl() });
      return await use(prover);
    } catch (error) {
      if (!(error instanceof ZkraftError && error.code === 'backend_unavailable')) throw error;
      const hint = error.field === 'assetsUrl' ? ' For snarkjs, assetsUrl is globalThis.ZKRAFT_ASSETS_URL.' : '';
      if (failures === 0)
        warn(`${error.message}.${hint} Meanwhile, the slower original snarkjs runs.`, 'ZKRAFT_FALLBACK');
      failures += 1;
      return undefined;
    }
  });
}

/** Ends the workers and frees their keys, after the calls so far. The next call starts a new prover. */
const stop = (): Promise<void> =>
  inTurn(async () => {
    await prover?.close();
    prover = undefined;
  });

const definePlaceholder = curveDefiner(original);
const stoppingCurves = new WeakSet<Curve>();

/** Makes `curve_bn128.terminate()` also end zkraft's workers, whether the global is the placeholder or a real curve. */
function defineCurve(): void {
  definePlaceholder();
  const curve = curveGlobals.curve_bn128 as Curve;
  if (stoppingCurves.has(curve)) return;
  stoppingCurves.add(curve);
  const terminate = curve.terminate.bind(curve);
  curve.terminate = async () => {
    await Promise.all([terminate(), stop()]);
  };
}

const allowsInsecureKeys = (): boolean => settings.ZKRAFT_ALLOW_INSECURE_KEY === true;
/** Once the rules have warned about a key, the prover need not detect another. A refusal makes it load the key again. */
let hasAdmittedKey = false;

/** Runs a proof on the shared prover. Repeats it with `allowInsecureKey` if the key needs that, and the rules admit it. */
function prove<T>(
  { admitInsecureKey, onStage }: Call,
  run: (prover: BrowserProver, allowInsecureKey: boolean, options: BrowserProveOptions) => Promise<T>,
): Promise<T | undefined> {
  let stage: string;
  function onProgress(phase: string): void {
    if (phase !== stage) onStage(phase);
    stage = phase;
  }
  return withProver((prover) =>
    run(prover, hasAdmittedKey && allowsInsecureKeys(), { onProgress }).catch((error: unknown) => {
      if (!(error instanceof ZkraftError && error.code === 'key_refused' && error.field === 'delta')) throw error;
      admitInsecureKey();
      hasAdmittedKey = true;
      return run(prover, true, { onProgress });
    }),
  );
}

const fileOf = (file: ZKArtifact) => toFileSource(file) as BrowserFile;

const rules = new Groth16Rules({
  original,
  defineCurve,
  warn,
  insecureKeys: {
    areAllowed: allowsInsecureKeys,
    setting: 'globalThis.ZKRAFT_ALLOW_INSECURE_KEY = true',
  },
  prove: ({ zkey, wasm }, input, call) =>
    prove(call, (prover, allowInsecureKey, options) =>
      prover.prove({ zkey: fileOf(zkey), wasm: fileOf(wasm), allowInsecureKey }, input, options),
    ),
  proveWitness: (zkey, wtns, call) =>
    prove(call, (prover, allowInsecureKey, options) =>
      prover.proveWitness({ zkey: fileOf(zkey), allowInsecureKey }, fileOf(wtns), options),
    ),
  verify: async (key, proof, signals) =>
    (await withProver((prover) => prover.verify(key, proof, signals, { allowInsecureKey: true }))) ??
    // The original takes missing public signals for zeros, so it receives only a well-formed claim.
    (await original.groth16.verify(key, parsePublicSignals(signals, key.nPublic), parseProof(proof))),
});

export const groth16 = {
  fullProve: rules.fullProve.bind(rules),
  prove: rules.prove.bind(rules),
  verify: rules.verify.bind(rules),
  exportSolidityCallData: rules.exportSolidityCallData.bind(rules),
};
export const { curves, fflonk, plonk, powersOfTau, r1cs, wtns, zKey } = original;
export default { ...original, groth16 };
