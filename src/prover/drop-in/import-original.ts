/** The only reference to the original snarkjs in a browser. It stays a separate file, which scripts/pack.mjs replaces. */
export const importOriginal = (): Promise<unknown> => import('snarkjs');
