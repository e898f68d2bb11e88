/** `zkraft/snarkjs` in a browser bundle. The prover needs Node's threads and files, so this is the original snarkjs. */
export * from 'snarkjs';
export * as default from 'snarkjs';
