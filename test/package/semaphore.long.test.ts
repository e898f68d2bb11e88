/**
 * Runs Semaphore's published libraries with the proving key from Semaphore's trusted setup ceremony. Downloads the
 * libraries and the key from npm.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Application } from './application.ts';

/** A program that runs Semaphore's `generateProof` with its import of snarkjs redirected to zkraft/snarkjs. */
const PROVE = `
const Module = require('node:module');
const original = Module.prototype.require;
Module.prototype.require = function (name) {
  return original.call(this, name === 'snarkjs' ? 'zkraft/snarkjs' : name);
};
const { Group } = require('@semaphore-protocol/group');
const { Identity } = require('@semaphore-protocol/identity');
const { generateProof } = require('@semaphore-protocol/proof');
const artifact = 'node_modules/@zk-kit/semaphore-artifacts/semaphore-20';
const identity = new Identity('a member');
const group = new Group([1n, 2n, 3n, identity.commitment, 5n]);
generateProof(identity, group, 'a message', 'a scope', 20, { wasm: artifact + '.wasm', zkey: artifact + '.zkey' })
  .then((proof) => console.log(JSON.stringify({ proof, modules: Object.keys(require.cache) })));`;

/** A program that runs Semaphore's `verifyProof` with the real snarkjs. */
const VERIFY = `
import { verifyProof } from '@semaphore-protocol/proof';
const proof = JSON.parse(process.argv[2]);
console.log(await verifyProof(proof), await verifyProof({ ...proof, message: '1' }));
await globalThis.curve_bn128.terminate();`;

test("Semaphore's verifyProof accepts a proof that generateProof created through zkraft/snarkjs", async (t) => {
  const app = new Application();
  t.after(() => app.remove());
  const libraries = ['group', 'identity', 'proof'].map((name) => `@semaphore-protocol/${name}@4.14.3`);
  await app.install([...libraries, '@zk-kit/semaphore-artifacts@4.13.0']);
  const { proof, modules } = JSON.parse(await app.node(app.write('prove.cjs', PROVE)));
  assert.match(modules.join(), /bundles\/snarkjs\.cjs/);
  assert.doesNotMatch(modules.join(), /node_modules\/snarkjs\//);
  assert.equal(await app.node(app.write('verify.mjs', VERIFY), JSON.stringify(proof)), 'true false');
});
