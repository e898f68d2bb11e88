/**
 * Proves with keys that other projects published from their setup ceremonies. Only the smallest circuit is tested by
 * default; the full size has all the circuits.
 */
import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import type { VerificationKey } from '../../src/prover/formats/index.ts';
import {
  type CircuitArtifacts,
  type CircuitInput,
  circuitFromFiles,
  createProver,
  type Prover,
} from '../../src/prover/index.ts';
import type { ProofClaim } from '../../src/prover/types.ts';
import { launchBrowser, skipWithoutBrowser } from '../support/chromium.ts';
import { FOREIGN_CIRCUITS } from '../support/foreign-circuits.ts';
import { foreignPackage, RegistryUnavailable } from '../support/foreign-packages.ts';
import { scaled } from '../support/scale.ts';
import { closeSnarkjs, snarkjsVerify } from '../support/snarkjs-oracle.ts';
import { openSite, serveSite } from './browser/site.ts';

const CIRCUITS = scaled(
  FOREIGN_CIRCUITS.filter(({ name }) => name === 'UniRep epochKeyLite'),
  FOREIGN_CIRCUITS,
);

interface Loaded {
  readonly circuit: CircuitArtifacts;
  readonly verificationKey: VerificationKey;
  readonly input: CircuitInput;
}

describe('published third-party keys', () => {
  const loaded = new Map<string, Loaded>();
  const missed = new Map<string, string>();

  before(async () => {
    for (const { name, from, files, input } of CIRCUITS) {
      try {
        const directory = await foreignPackage(from);
        const circuit = await circuitFromFiles({
          zkey: await readFile(join(directory, files.zkey)),
          wasm: await readFile(join(directory, files.wasm)),
        });
        const verificationKey = JSON.parse(await readFile(join(directory, files.vkey), 'utf8')) as VerificationKey;
        loaded.set(name, { circuit, verificationKey, input: await input() });
      } catch (error) {
        if (!(error instanceof RegistryUnavailable)) throw error;
        missed.set(name, error.message);
      }
    }
  });
  after(closeSnarkjs);

  it('each third-party key loads, unless the package registry is unreachable', (t) => {
    t.diagnostic(`loaded ${loaded.size} of ${CIRCUITS.length} third-party circuits`);
    for (const [name, reason] of missed) t.diagnostic(`${name}: ${reason}`);
    assert.equal(loaded.size + missed.size, CIRCUITS.length);
    if (missed.size > 0) t.skip(`${missed.size} could not be fetched`);
  });

  for (const { name, wires } of CIRCUITS) {
    it(`${name}: the verification key in the zkey equals the published one`, (t) => {
      const found = loaded.get(name);
      if (!found) return t.skip('could not be fetched');
      const { circuit, verificationKey } = found;
      const published = JSON.parse(JSON.stringify(verificationKey)) as Record<string, unknown>;
      const inside = JSON.parse(JSON.stringify(circuit.verificationKey)) as Record<string, unknown>;
      for (const field of ['nPublic', 'vk_alpha_1', 'vk_beta_2', 'vk_gamma_2', 'vk_delta_2', 'vk_alphabeta_12', 'IC']) {
        assert.deepEqual(inside[field], published[field], field);
      }
      assert.ok(circuit.zkey.length > 64 * wires);
    });
  }

  it('a browser proves with each key, and snarkjs accepts the proofs', { skip: skipWithoutBrowser }, async (t) => {
    if (loaded.size === 0) return t.skip('could not be fetched');
    const [browser, site] = [await launchBrowser(), await serveSite({})];
    t.after(() => browser.close().finally(site.close));
    const page = await openSite(browser, site.url);
    await page.evaluate('zkraft.createProver().then((prover) => void Object.assign(globalThis, { prover }))');
    for (const [name, { circuit, verificationKey, input }] of loaded) {
      Object.assign(site.files, { '/circuit.zkey': circuit.zkey, '/circuit.wasm': circuit.wasm });
      const json = JSON.stringify(input, (_, value) => (typeof value === 'bigint' ? String(value) : value));
      const call = `prover.prove({ zkey: 'circuit.zkey', wasm: 'circuit.wasm' }, ${json})`;
      const { proof, publicSignals } = await page.evaluate<ProofClaim>(call);
      assert.equal(await snarkjsVerify(verificationKey, publicSignals, proof), true, name);
    }
  });

  describe('the wasm backend', () => {
    let prover: Prover;
    before(async () => {
      prover = await createProver({ threads: 0 });
    });
    after(() => prover.close());

    for (const { name, expected = {} } of CIRCUITS) {
      it(`${name}: snarkjs accepts the proof under the published key and rejects altered signals`, async (t) => {
        const found = loaded.get(name);
        if (!found) return t.skip('could not be fetched');
        const { circuit, verificationKey, input } = found;
        const { proof, publicSignals } = await prover.prove(circuit, input);
        for (const [at, value] of Object.entries(expected)) assert.equal(publicSignals[Number(at)], value);
        assert.equal(await snarkjsVerify(verificationKey, publicSignals, proof), true);
        const others = [...publicSignals];
        others[0] = String(BigInt(others[0] ?? 0) ^ 1n);
        assert.equal(await snarkjsVerify(verificationKey, others, proof), false);
      });
    }
  });
});
