/** Tests that the certificates of real services reach the diagnosis. */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import type { Problem } from '../../src/client/index.ts';
import { createCa, issueCertificate } from '../../src/common/x509/index.ts';
import { merkleCircuitId } from '../../src/prover/internal.ts';
import { openStore } from '../../src/store/index.ts';
import { LOCAL_GATEWAY, startService, zkraft } from '../support/cli.ts';
import { encryptionKeys } from '../support/encryption.ts';
import { startTestPostgres } from '../support/postgres.ts';
import { putBuiltInKeys } from '../support/shared-keys.ts';
import { closeSnarkjs } from '../support/snarkjs-oracle.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from './probes.ts';

const DAY_MS = 86_400_000;
const daysAgo = (days: number): Date => new Date(Date.now() - days * DAY_MS);

test('zkraft status names expiring and expired certificates', async (t) => {
  const postgres = await startTestPostgres();
  t.after(() => postgres.stop());
  const url = await postgres.createDatabase();
  const dir = temporaryDirectory('diagnosis');
  const ca = await createCa('test', { now: daysAgo(30), days: 365 });
  const caFile = join(dir, 'ca.crt');
  writeFileSync(caFile, ca.cert);
  async function start(command: string, flags: string, issuedAt = new Date()) {
    const [name, hosts] = command === 'worker' ? ['worker-1', []] : [command, ['127.0.0.1']];
    const role = command === 'coordinator' ? command : undefined;
    const { cert, key } = await issueCertificate(ca, name, hosts, { role, now: issuedAt, days: 10 });
    const path = join(dir, command);
    writeFileSync(`${path}.crt`, cert);
    writeFileSync(`${path}.key`, key);
    const args = `${flags} --data-dir ${path} --tls-cert-file ${path}.crt --tls-key-file ${path}.key`.split(' ');
    const service = await startService(command, args, { DATABASE_URL: url });
    t.after(() => service.kill());
    return service.ready;
  }
  const { grpc } = await start(
    'coordinator',
    `--coordinator-id c1 --coordinator-grpc-port 0 --coordinator-http-port 0 --coordinator-raft-raft-port 0 --coordinator-raft-raft-dir ${dir}/raft --tls-ca-file ${caFile}`,
  );
  await start(
    'worker',
    `--worker-id worker-1 --worker-coordinator-address ${grpc} --metrics-port 0 --tls-ca-file ${caFile}`,
  );
  const { http } = await start('gateway', LOCAL_GATEWAY.join(' '));
  /** Waits until the JSON of the problems matches `pattern`. */
  const diagnosed = (pattern: RegExp, gateway = http) =>
    until(`the diagnosis matches ${pattern}`, async () => {
      const args = ['status', '--json', '--url', gateway as string];
      const { code, stdout } = await zkraft(args, { NODE_EXTRA_CA_CERTS: caFile });
      const problems: Problem[] = JSON.parse(stdout).problems ?? [];
      return pattern.test(JSON.stringify(problems)) && [code, ...problems.map((problem) => problem.code)];
    });

  const expiring = ['certificate_expiring', 'certificate_expiring'];
  const allThree = /tls.cert_file of coordinator c1 expires.*tls.cert_file of gateway.*certificate of worker-1 expires/;
  assert.deepEqual(await diagnosed(allThree), [4, 'no_circuit_key', ...expiring]);
  const store = await openStore({ encryptionKeys, connectionString: url });
  await putBuiltInKeys(store.artifacts, merkleCircuitId(4)).finally(() => store.close());
  await closeSnarkjs();
  assert.deepEqual(await diagnosed(allThree), [0, ...expiring]);

  const { http: expired } = await start('gateway', LOCAL_GATEWAY.join(' '), daysAgo(20));
  await diagnosed(/A certificate has expired/);
  assert.deepEqual(await diagnosed(/gateway's certificate has expired.*--renew/, expired), [4, 'gateway_unavailable']);
});
