/** Restores the network of each release into this build. The tests of a release depend on their order. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { cpSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { type Groth16Proof, isRecord, PACKAGE_ROOT } from '../../src/common/index.ts';
import { STATE_VERSION } from '../../src/coordinator/state/index.ts';
import type { VerificationKey } from '../../src/prover/formats/index.ts';
import { migrate } from '../../src/store/index.ts';
import { until } from '../support/polling.ts';
import { startTestPostgres, type TestPostgres } from '../support/postgres.ts';
import { closeSnarkjs, snarkjsVerify } from '../support/snarkjs-oracle.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { isSignedWith, startWebhookReceiver } from '../support/webhook-receiver.ts';
import { DATA, type Expected, JOB, NETWORK_FILE, releases, Services } from './data-set.ts';

/** Removes the fields that `model` lacks, which a later release may have added. */
function restrict(value: unknown, model: unknown): unknown {
  if (Array.isArray(value) && Array.isArray(model)) return value.map((item, i) => restrict(item, model[i]));
  if (!isRecord(value) || !isRecord(model)) return value;
  return Object.fromEntries(Object.keys(model).map((key) => [key, restrict(value[key], model[key])]));
}

const NEXT_RELEASE = new URL('../scenarios/next-release.mjs', import.meta.url).href;

/** Applies the migration of a simulated next release. */
async function applyNextMigration(databaseUrl: string): Promise<void> {
  const dir = temporaryDirectory('next-sql');
  cpSync(join(PACKAGE_ROOT, 'src/store/migrations/sql'), dir, { recursive: true });
  const { latest } = await migrate(databaseUrl, 'status');
  const file = join(dir, `${String(latest + 1).padStart(4, '0')}_notes`);
  writeFileSync(`${file}.up.sql`, `-- compatible from: ${latest}\nALTER TABLE tasks ADD note text;`);
  writeFileSync(`${file}.down.sql`, 'ALTER TABLE tasks DROP note;');
  assert.equal((await migrate(databaseUrl, 'up', { dir })).current, latest + 1);
}

after(closeSnarkjs);

for (const release of releases()) {
  describe(`the network of ${release}`, () => {
    const dir = temporaryDirectory('data-set');
    let postgres: TestPostgres;
    let databaseUrl: string;
    let services: Services;
    let expected: Expected;

    before(async () => {
      execFileSync('tar', ['-xzf', join(DATA, release, NETWORK_FILE), '-C', dir]);
      expected = JSON.parse(readFileSync(join(dir, 'expected.json'), 'utf8'));
      postgres = await startTestPostgres();
      databaseUrl = await postgres.createDatabase({ migrated: false });
      services = new Services(dir, databaseUrl);
      services.apiKey = expected.apiKey;
      await services.run('admin restore --from backup --raft-dir raft');
      await services.run('admin migrate up');
      await services.startGateway();
    });
    after(async () => {
      await services?.kill();
      await postgres?.stop();
    });

    it('gives the answers that the release gave [mutant:renamed-stored-field]', async () => {
      assert.notEqual(expected.exchanges.length, 0);
      for (const [request, answer] of expected.exchanges) {
        assert.deepEqual([request, restrict(await services.send(request), answer)], [request, answer]);
      }
      assert.equal((await services.send(['GET identity'], expected.revokedKey)).http_status, 401);
    });

    it('proves the pending and leased tasks with the keys in the backup, and snarkjs accepts the proofs', async () => {
      await services.startProving();
      for (const [id, signals] of Object.entries(expected.unfinished)) {
        const tasks = await services.proofs(id);
        assert.deepEqual(
          tasks.map((task) => task.public_signals),
          signals,
        );
        for (const { circuit_id: circuit = (await services.finished(id)).circuit_id, proof, public_signals } of tasks) {
          const key: unknown = await services.send([`GET circuits/${circuit}/verification-key`]);
          assert.ok(await snarkjsVerify(key as VerificationKey, public_signals as string[], proof as Groth16Proof));
        }
      }
    });

    it('keeps the results of the job', async () => {
      const pins = () => Object.keys(JSON.parse(readFileSync(join(dir, 'job/job.json'), 'utf8')));
      const recorded = pins();
      assert.match(await services.run(JOB, 'gateway'), /0 proved now, 2 kept/);
      // A renamed field would be added as a new one, and the recorded value would no longer be checked.
      assert.deepEqual(pins(), recorded);
    });

    it('signs for the webhook with its secret', async () => {
      await using receiver = await startWebhookReceiver();
      const { id, secret } = expected.webhook;
      await services.send([`PATCH webhooks/${id}`, { url: receiver.url, headers: {} }]);
      await services.send([`POST webhooks/${id}/test`]);
      await until(() => receiver.requests.length > 0);
      for (const request of receiver.requests) assert.ok(isSignedWith(secret, request));
    });

    it('proves from its trees after an upgrade to a simulated next schema and state version', async () => {
      await services.kill();
      await applyNextMigration(databaseUrl);
      await services.startGateway();
      const { coordinator } = await services.startProving('', { NODE_OPTIONS: `--import ${NEXT_RELEASE}` });
      await until(async () => {
        const health = (await (await fetch(`${coordinator.ready.http}/health`)).json()) as { state_version?: number };
        return health.state_version === STATE_VERSION + 1;
      });
      const request = { tree_id: 'members', leaf_index: 1, external_hash: '99' };
      await services.proofs((await services.send(['POST tasks/merkle', request])).task_id);
    });
  });
}
