/** Forwards calls to the original snarkjs, which is GPL-3.0 and loaded on first use. */
import { withExternalVerify } from '../../common/core/index.ts';

/** A function of the original snarkjs, which has no type declarations. */
// biome-ignore lint/suspicious/noExplicitAny: programs that were written for snarkjs must compile without casts.
export type Forwarded = (...args: any[]) => Promise<any>;

const PROOF_SYSTEM = ['fullProve', 'prove', 'verify', 'exportSolidityCallData'] as const;

/** The functions of snarkjs 0.7.6, by namespace. */
const FUNCTIONS = {
  curves: ['getCurveFromName', 'getCurveFromQ', 'getCurveFromR'],
  fflonk: ['setup', ...PROOF_SYSTEM, 'exportSolidityVerifier'],
  groth16: PROOF_SYSTEM,
  plonk: ['setup', ...PROOF_SYSTEM],
  powersOfTau: [
    'beacon',
    'challengeContribute',
    'contribute',
    'convert',
    'exportChallenge',
    'exportJson',
    'importResponse',
    'newAccumulator',
    'preparePhase2',
    'truncate',
    'verify',
  ],
  r1cs: ['exportJson', 'info', 'print'],
  wtns: ['calculate', 'check', 'debug', 'exportJson'],
  zKey: [
    'beacon',
    'bellmanContribute',
    'contribute',
    'exportBellman',
    'exportJson',
    'exportSolidityVerifier',
    'exportVerificationKey',
    'importBellman',
    'newZKey',
    'verifyFromInit',
    'verifyFromR1cs',
  ],
} as const;

/** The interface of snarkjs. */
export type Snarkjs = { [Space in keyof typeof FUNCTIONS]: Record<(typeof FUNCTIONS)[Space][number], Forwarded> };

/** Returns an object with every function of snarkjs. Each passes its namespace, name and arguments to `call`. */
export function forwardAll(call: (space: string, name: string, args: unknown[]) => unknown): Snarkjs {
  const forward = (space: string, name: string) =>
    name === 'exportSolidityVerifier'
      ? async (...args: unknown[]) => withExternalVerify((await call(space, name, args)) as string)
      : (...args: unknown[]) => call(space, name, args);
  const spaces = Object.entries(FUNCTIONS).map(([space, names]) => [
    space,
    Object.fromEntries(names.map((name) => [name, forward(space, name)])),
  ]);
  return Object.fromEntries(spaces);
}

export interface Curve {
  terminate(): Promise<void>;
}

/** ffjavascript, the arithmetic library of snarkjs, keeps each curve and the curve's threads in a global. */
export const curveGlobals = globalThis as Partial<Record<'curve_bn128' | 'curve_bls12381', Curve | null>>;

/**
 * Returns a function that defines `globalThis.curve_bn128`, on which programs call `terminate()` after using snarkjs,
 * without building a curve.
 */
export function curveDefiner(original: Snarkjs): () => void {
  function remove(): void {
    if (curveGlobals.curve_bn128 === placeholder) curveGlobals.curve_bn128 = null;
  }
  const placeholder = {
    terminate: async () => remove(),
    /** Every copy of ffjavascript returns the global from an async function, so its callers receive a real curve. */
    // biome-ignore lint/suspicious/noThenProperty: see above.
    then(resolve: (curve: unknown) => void, reject: (error: unknown) => void): void {
      remove();
      original.curves.getCurveFromName('bn128').then(resolve, reject);
    },
  };
  return () => {
    curveGlobals.curve_bn128 ??= placeholder;
  };
}
