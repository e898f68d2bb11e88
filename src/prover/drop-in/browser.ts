/** `zkraft/snarkjs` in a browser bundle. The prover needs Node's threads and files, so this is the original snarkjs. */
export * from 'snarkjs-original';
export * as default from 'snarkjs-original';
