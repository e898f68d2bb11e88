import assert from 'node:assert/strict';
import { X509Certificate } from 'node:crypto';
import { describe, it } from 'node:test';
import { sha256Hex } from '../../src/common/index.ts';
import { ensureSecrets } from '../../src/kubernetes/secrets.ts';
import { MemorySecrets } from './memory-secrets.ts';

const FIRST = { now: new Date(), isTrial: true, hasData: false };
const KEY = { key: 'ab'.repeat(32) };

describe('ensureSecrets', () => {
  it('a later run changes nothing but expiring certificates, and does not bring back a deleted API key', async () => {
    const secrets = new MemorySecrets();
    assert.equal((await ensureSecrets(secrets, FIRST)).length, 6);
    secrets.stored.delete('api-key');
    assert.deepEqual(await ensureSecrets(secrets, { ...FIRST, hasData: true }), []);
    const before = secrets.stored.get('coordinator-keys') ?? {};
    const now = new Date(Date.now() + 3_600 * 86_400_000);
    assert.deepEqual(await ensureSecrets(secrets, { ...FIRST, now }), ['coordinator-keys']);
    const changed = Object.entries(secrets.stored.get('coordinator-keys') ?? {}).filter(([k, v]) => before[k] !== v);
    assert.equal(changed.filter(([key]) => /^(raft|grpc)-coordinator-\d\.(crt|key)$/.test(key)).length, 12);
    assert.equal(changed.length, 12);
  });

  it('keeps a master key that the operator has provided', async () => {
    const secrets = new MemorySecrets({ 'master-key': KEY });
    const written = await ensureSecrets(secrets, { ...FIRST, isTrial: false, hasData: true });
    assert.deepEqual(written, ['api-key', 'gateway-tokens', 'certificate-authorities', 'coordinator-keys']);
    assert.equal(secrets.stored.get('master-key'), KEY);
  });

  it('creates no master key beside existing data, other Secrets, or a Secret with the wrong entry', async () => {
    for (const [stored, hasData] of [
      [{}, true],
      [{ 'api-key': { key: 'k' } }, false],
      [{ 'master-key': { 'master.key': KEY.key } }, false],
    ] as const) {
      const secrets = new MemorySecrets(stored);
      await assert.rejects(ensureSecrets(secrets, { ...FIRST, hasData }), { code: 'encryption_key_missing' });
      assert.deepEqual(Object.fromEntries(secrets.stored), stored);
    }
  });

  it('the Secrets agree with each other after a run that was interrupted at any write', async () => {
    const secrets = new MemorySecrets();
    for (let [isDone, runs] = [false, 0]; !isDone; runs += 1) {
      assert.ok(runs < 10, 'each run must make progress');
      // The API key is written again until its hash is stored.
      secrets.writesLeft = secrets.stored.has('api-key') && !secrets.stored.has('gateway-tokens') ? 2 : 1;
      isDone = await ensureSecrets(secrets, FIRST).then(Boolean, (error) => !/unavailable/.test(error.message));
    }
    const at = (name: string, key: string): string => secrets.stored.get(name)?.[key] ?? '';
    assert.equal(sha256Hex(at('api-key', 'key').trim()), at('gateway-tokens', 'api-key.sha256'));
    const { publicKey } = new X509Certificate(at('certificate-authorities', 'raft-ca.crt'));
    assert.ok(new X509Certificate(at('coordinator-keys', 'raft-coordinator-2.crt')).verify(publicKey));
    assert.equal(new URL(at('trial-database', 'url')).password, at('trial-database', 'password'));
  });
});
