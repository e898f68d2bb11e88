/** The browser-safe entry point of the reference implementation: fields, curves, pairing, parsing and verification. */
export * from './bn254.ts';
export * from './decimal-points.ts';
export * from './groth16.ts';
export * from './pairing.ts';
export * from './prime-field.ts';
export * from './tower.ts';
export * from './weierstrass.ts';
