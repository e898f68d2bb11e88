/**
 * The `zkraft/prover` library: proving, verification, Merkle trees and key generation. See README.md.
 *
 * Every export is documented in docs/reference/sdk.md, and is part of the API baseline. zkraft's own code
 * imports internal.ts. Importing this module loads no GPL package. snarkjs and circom2 are loaded on first use.
 */

export { type SetUpOptions, type SetUpResult, setUpCircuit } from './setup/index.ts';
export * from './standalone.ts';
