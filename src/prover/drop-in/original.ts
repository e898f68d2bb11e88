/**
 * The original snarkjs, which is GPL-3.0 and loaded on first use. If the application overrides `snarkjs`, `zkraft/snarkjs`
 * gets `@zkraft/snarkjs` here, which forwards the same calls to the original.
 */
import requireOriginal from './require-original.cjs';

/** A function of the original snarkjs, which has no type declarations. */
// biome-ignore lint/suspicious/noExplicitAny: programs that were written for snarkjs must compile without casts.
export type Forwarded = (...args: any[]) => Promise<any>;

/** ffjavascript, the arithmetic library of snarkjs, keeps its curve and the curve's threads in this global. */
const scope = globalThis as { curve_bn128?: object | null };

function load(): Record<string, Record<string, Forwarded>> {
  // Loading ffjavascript resets the global, which the program may still need in order to call `terminate`.
  const curve = scope.curve_bn128;
  const snarkjs = requireOriginal();
  if (curve) scope.curve_bn128 = curve;
  return snarkjs;
}

/** Returns functions that call those of the same names in a namespace of the original snarkjs. */
export function forward<Name extends string>(namespace: string, names: Name[]): Record<Name, Forwarded> {
  const entries = names.map((name) => [name, (...args: unknown[]) => load()[namespace]?.[name]?.(...args)]);
  return Object.fromEntries(entries);
}

function removePlaceholder(): void {
  if (scope.curve_bn128 === placeholder) scope.curve_bn128 = null;
}

const placeholder = {
  /** There is nothing to stop, because zkraft's idle threads do not keep the process alive. */
  terminate: async () => removePlaceholder(),
  /** Every copy of ffjavascript returns the global from an async function, so its callers receive a real curve. */
  // biome-ignore lint/suspicious/noThenProperty: see above.
  then(resolve: (curve: unknown) => void, reject: (error: unknown) => void): void {
    removePlaceholder();
    load().curves?.getCurveFromName?.('bn128').then(resolve, reject);
  },
};

/** Defines `globalThis.curve_bn128`, on which programs call `terminate()` after using snarkjs, without building a curve. */
export function defineCurve(): void {
  scope.curve_bn128 ??= placeholder;
}
