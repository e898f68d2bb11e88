/** Tests `zkraft admin keys` against a real database, and uses a created API key to call a gateway. */
import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { createClient } from '../../src/client/index.ts';
import { silentLogger } from '../../src/common/logging/index.ts';
import { loadConfig } from '../../src/config/index.ts';
import { launchGateway } from '../../src/launch/gateway.ts';
import { openStore, type Store } from '../../src/store/index.ts';
import { callCli } from '../support/cli.ts';
import { encryptionKeys } from '../support/encryption.ts';
import { auditRows, startTestPostgres, type TestPostgres } from '../support/postgres.ts';

describe('zkraft admin keys', () => {
  let postgres: TestPostgres;
  let env: { DATABASE_URL: string };
  let store: Store;

  before(async () => {
    postgres = await startTestPostgres();
    env = { DATABASE_URL: await postgres.createDatabase() };
    store = await openStore({ encryptionKeys, connectionString: env.DATABASE_URL });
  });
  after(async () => {
    await store?.close();
    await postgres?.stop();
  });

  it('the gateway accepts a key from zkraft admin keys create until the key is revoked by a prefix of its ID', async (t) => {
    const created = await callCli(
      ['admin', 'keys', 'create', '--name', 'acme', '--scopes', 'read', '--expires', '90d', '--json'],
      env,
    );
    assert.equal(created.code, 0, created.stderr);
    const { key, id, name, scopes, created_at, expires_at } = created.json() as Record<string, string>;
    assert.match(key as string, /^zkr_[A-Za-z0-9_-]{43}$/);
    assert.deepEqual([name, scopes], ['acme', ['read']]);
    assert.equal(Date.parse(expires_at as string) - Date.parse(created_at as string), 90 * 86_400_000);

    const config = loadConfig({ env: { ZKRAFT_AUTH_MODE: 'keys', SERVER_PORT: '0', RATE_LIMIT_ENABLED: 'false' } });
    const gateway = await launchGateway(config, { store, logger: silentLogger });
    try {
      const request = (sent: string) =>
        fetch(`${gateway.addresses.http}/api/v1/circuits`, { headers: { authorization: `Bearer ${sent}` } });
      assert.equal((await request(key as string)).status, 200);
      assert.equal((await request(`${key}x`)).status, 401);
      const client = createClient({ url: gateway.addresses.http as string, apiKey: key as string });
      await assert.rejects(client.getCircuit('claim'), /belongs to the owner acme.*circuits add claim --from/);
      const revoked = await callCli(['admin', 'keys', 'revoke', (id as string).slice(0, 18), '--json'], env);
      assert.equal(revoked.code, 0, revoked.stdout);
      assert.equal(revoked.json().id, id);
      // Advance the clock so that the gateway's cached copy of the key expires.
      const laterMs = performance.now() + 2_000;
      t.mock.method(performance, 'now', () => laterMs);
      assert.equal((await request(key as string)).status, 401);
    } finally {
      await gateway.close();
    }
    const entries = await auditRows(env.DATABASE_URL, { target: id as string });
    assert.deepEqual(
      entries.map(({ action }) => action),
      ['key.create', 'key.revoke'],
    );
    assert.ok(
      entries.every(({ actor, requestId }) => actor.startsWith('operator ') && /^cli-[-0-9a-f]{36}$/.test(requestId)),
    );
  });

  it('zkraft admin keys create prints only the new key on standard output, and zkraft admin keys ls does not reveal the key', async () => {
    const created = await callCli(['admin', 'keys', 'create', '--owner', 'people'], env);
    assert.match(created.stderr, /people is a new owner, and cannot use the circuits/);
    assert.equal(
      (await callCli(['admin', 'keys', 'create', '--owner', 'people', '--json'], env)).json().new_owner,
      false,
    );
    assert.equal(created.code, 0, created.stderr);
    const key = created.stdout.trimEnd();
    assert.match(key, /^zkr_\S+$/);
    assert.match(created.stderr, /submit, read, cancel, trees, leaves, circuits, webhooks; does not expire/);
    for (const args of [
      ['admin', 'keys', 'ls'],
      ['admin', 'keys', 'ls', '--json'],
    ]) {
      const listed = await callCli(args, env);
      assert.equal(listed.code, 0, listed.stderr);
      assert.match(listed.stdout, /people/);
      assert.ok(!listed.stdout.includes(key) && !/hash/.test(listed.stdout));
    }
  });

  it('zkraft admin keys rejects invalid arguments, and detects usage errors without a database connection', async () => {
    for (const [args, code, pattern] of [
      [['create'], 'usage', /owner \(see zkraft admin keys create --help\)/],
      [['revoke'], 'usage', /Not enough non-option arguments/],
      [['ls', 'abc'], 'usage', /abc/],
    ] as const) {
      const run = await callCli(['admin', 'keys', ...args, '--json'], { DATABASE_URL: 'postgres://127.0.0.1:1/none' });
      assert.equal(run.code, 2, run.stdout);
      const { error } = run.json() as { error: { code: string; message: string } };
      assert.equal(error.code, code);
      assert.match(error.message, pattern);
    }
    for (const [args, code] of [
      [['create', '--name', 'a b'], 'invalid_request'],
      [['create', '--name', 'x', '--expires', 'soon'], 'invalid_request'],
      [['create', '--name', 'x', '--scopes', 'read,root'], 'invalid_request'],
      [['revoke', '00000000'], 'key_not_found'],
    ] as const) {
      const run = await callCli(['admin', 'keys', ...args, '--json'], env);
      assert.equal(run.code, 2, run.stdout);
      assert.equal((run.json() as { error: { code: string } }).error.code, code);
    }
  });
});
