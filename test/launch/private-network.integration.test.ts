/** Tests a cluster whose nodes share one YAML file and differ only in a few environment variables, as in Compose. */
import assert from 'node:assert/strict';
import dns from 'node:dns';
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, describe, it } from 'node:test';
import { VERSION } from '../../src/common/index.ts';
import { silentLogger } from '../../src/common/logging/index.ts';
import { type Config, loadConfig } from '../../src/config/index.ts';
import { withDefaults } from '../../src/coordinator/options.ts';
import { writeCa, writeCertificate } from '../../src/deploy/certs.ts';
import { raftStates } from '../../src/dev/cluster/control.ts';
import { checkSettings, type ServiceCommand } from '../../src/launch/check-settings.ts';
import { launchCoordinator } from '../../src/launch/coordinator.ts';
import { ServiceStack } from '../../src/launch/lifecycle.ts';
import { listenHost } from '../../src/launch/raft.ts';
import { s3OptionsOf } from '../../src/launch/s3.ts';
import { openStore } from '../../src/store/index.ts';
import { eventually } from '../raft/node/cluster-fixture.ts';
import { zkraft } from '../support/cli.ts';
import { encryptionKeys, ZKRAFT_ENCRYPTION_KEY } from '../support/encryption.ts';
import { freePort } from '../support/free-port.ts';
import { memoryDirectory } from '../support/memory-directory.ts';
import { startTestPostgres } from '../support/postgres.ts';
import { fakeProver, startTestWorker } from '../support/worker-fixtures.ts';

const dir = memoryDirectory('zkraft-private-network-');
after(() => rmSync(dir, { recursive: true, force: true }));

const NODES = [1, 2, 3];
const OPT_IN = { ZKRAFT_COORDINATOR_PRIVATE_NETWORK: 'true' };

function sharedFile(raftPorts = [7000, 7000, 7000], more = ''): string {
  const peers = NODES.map((n) => `      - { id: coordinator-${n}, address: "coordinator-${n}:${raftPorts[n - 1]}" }`);
  const path = join(dir, 'coordinator.yaml');
  writeFileSync(
    path,
    `coordinator:
  id: coordinator-1
  grpc_port: 9090
  http_port: 8090
  raft:
    node_id: coordinator-1
    raft_port: 7000
    raft_dir: /var/lib/zkp/raft
    bootstrap: true
    peers:
${peers.join('\n')}
    heartbeat_timeout: 1s
    election_timeout: 1s
    commit_timeout: 50ms
    max_append_entries: 64
    snapshot_interval: 120s
    snapshot_threshold: 8192
database: { host: postgres, port: 5432, database: zkp_network, user: zkp_user, password: zkp_password }
${more}`,
  );
  return path;
}

const environmentOf = (n: number) => ({
  COORDINATOR_ID: `coordinator-${n}`,
  RAFT_NODE_ID: `coordinator-${n}`,
  RAFT_PORT: '7000',
  RAFT_BOOTSTRAP: String(n === 1),
  GRPC_PORT: '9090',
  HTTP_PORT: '8090',
  DATABASE_HOST: 'postgres',
});

const addressesOf = (config: Config) => [
  listenHost(config),
  config.get('coordinator.grpc_host'),
  config.get('metrics.host'),
  config.get('coordinator.advertise_address'),
];

describe('coordinators that share a settings file', () => {
  it('with coordinator.private_network, a node listens on all interfaces and advertises its peer name', () => {
    const config = loadConfig({ file: sharedFile(), env: { ...environmentOf(2), ...OPT_IN } });
    checkSettings('coordinator', config);
    assert.deepEqual(addressesOf(config), ['0.0.0.0', '0.0.0.0', '0.0.0.0', 'coordinator-2:9090']);
  });

  it('with coordinator.private_network, a coordinator without peers starts and keeps its Raft port on loopback', () => {
    const config = loadConfig({ env: { ZKRAFT_ENCRYPTION_KEY, ...OPT_IN } });
    checkSettings('coordinator', config);
    assert.deepEqual(addressesOf(config), ['127.0.0.1', '0.0.0.0', '0.0.0.0', '']);
  });

  it('a coordinator with a token and no TLS needs coordinator.private_network, which opens no other port', () => {
    const env = { ZKRAFT_WORKER_TOKEN: 'a'.repeat(32), ZKRAFT_COORDINATOR_GRPC_HOST: '0.0.0.0' };
    const refused = { code: 'plaintext_refused', field: 'coordinator.grpc_host', message: /private_network/ };
    assert.throws(() => checkSettings('coordinator', loadConfig({ env })), refused);
    assert.throws(() => checkSettings('dev', loadConfig({ env })), refused);
    const config = loadConfig({ env: { ...env, ...OPT_IN } });
    checkSettings('coordinator', config);
    assert.deepEqual(addressesOf(config), ['127.0.0.1', '0.0.0.0', '127.0.0.1', '']);
    const lone = loadConfig({ env: { ...env, ...OPT_IN, COORDINATOR_RAFT_PEERS: 'coordinator-1=coordinator-1:7000' } });
    assert.throws(() => checkSettings('coordinator', lone), { field: 'coordinator.raft.peers' });
  });

  it('a top-level raft section enables TLS, which opens only the Raft port', async () => {
    const options = { dir, force: false, now: new Date(), days: 1 };
    await writeCa('test CA', options);
    const { certFile, keyFile } = await writeCertificate('coordinator-2', ['coordinator-2'], {
      ...options,
      role: 'coordinator',
    });
    const tls = `raft: { tls_enabled: true, cert_file: ${certFile}, key_file: ${keyFile}, ca_file: ${join(dir, 'ca.crt')} }`;
    const configOf = (n: number, more: string) =>
      loadConfig({ file: sharedFile(undefined, more), env: environmentOf(n) });
    checkSettings('coordinator', configOf(2, tls));
    assert.deepEqual(addressesOf(configOf(2, tls)), ['0.0.0.0', '127.0.0.1', '127.0.0.1', '']);
    assert.throws(() => checkSettings('coordinator', configOf(3, tls)), { field: 'coordinator.raft.cert_file' });
    assert.throws(() => configOf(2, 'raft: { bootstrap: false }'), /coordinator.raft.bootstrap is set twice/);
  });

  it('three nodes form a plaintext cluster, and a worker that knows only the first node outlives that node', async (t) => {
    t.mock.method(dns.promises, 'lookup', async () => [{ address: '127.0.0.1', family: 4 }]);
    const services = new ServiceStack(silentLogger);
    t.after(() => services.close());
    const postgres = await startTestPostgres();
    services.addClosable('postgres', () => postgres.stop());
    const store = await openStore({ encryptionKeys, connectionString: await postgres.createDatabase() });
    services.addClosable('store', () => store.close());
    const [raftPorts, grpcPorts] = [await Promise.all(NODES.map(freePort)), await Promise.all(NODES.map(freePort))];
    const file = sharedFile(raftPorts);
    const nodes = await Promise.all(
      NODES.map(async (n) => {
        // The nodes share one host here, so they need their own ports and directories.
        const own = { RAFT_PORT: `${raftPorts[n - 1]}`, GRPC_PORT: `${grpcPorts[n - 1]}`, HTTP_PORT: '0' };
        const env = { ...environmentOf(n), ...OPT_IN, ...own, COORDINATOR_RAFT_DIR: join(dir, `raft-${n}`) };
        const flags = {
          'coordinator-advertise-address': loadConfig({ file, env }).get('coordinator.advertise_address'),
          'coordinator-grpc-host': '127.0.0.1',
          'metrics-host': '127.0.0.1',
        };
        const dependencies = { store, verifier: fakeProver(), logger: silentLogger };
        return services.add(await launchCoordinator(loadConfig({ file, env, flags }), dependencies));
      }),
    );
    const states = () => raftStates(nodes.map(({ addresses }) => addresses.http as string));
    await eventually(async () => String((await states()).sort()) === 'Follower,Follower,Leader');
    const worker = await startTestWorker({
      coordinatorAddresses: [`coordinator-1:${grpcPorts[0]}`],
      'worker.allow_plaintext': true,
      flushMs: 0,
      softwareVersion: VERSION,
    });
    services.addClosable('worker', () => worker.abort());
    await worker.ready;
    await nodes[0]?.close();
    await eventually(() => /^coordinator-[23]:/.test(worker.state().coordinator ?? ''));
  });
});

describe('values that follow from the settings', () => {
  it('s3.bucket can end in a prefix, and an endpoint selects path-style requests', () => {
    const optionsOf = (env: Record<string, string>) => {
      const options = s3OptionsOf(loadConfig({ env }));
      return options && [options.bucket, options.prefix, options.pathStyle];
    };
    assert.equal(optionsOf({}), undefined);
    assert.deepEqual(optionsOf({ ZKRAFT_S3_BUCKET: 'keys' }), ['keys', 'zkraft/', false]);
    const selfHosted = { ZKRAFT_S3_BUCKET: 'keys/a/b/', ZKRAFT_S3_ENDPOINT: 'http://s3' };
    assert.deepEqual(optionsOf(selfHosted), ['keys', 'a/b/', true]);
  });

  it('zkraft dev accepts a certificate without a CA, which a worker alone rejects', async () => {
    const options = { dir: join(dir, 'dev'), force: false, now: new Date(), days: 1 };
    await writeCa('test CA', options);
    const { certFile, keyFile } = await writeCertificate('dev', ['localhost'], options);
    const config = loadConfig({ env: { ZKRAFT_TLS_CERT_FILE: certFile, ZKRAFT_TLS_KEY_FILE: keyFile } });
    checkSettings('dev', config);
    assert.throws(() => checkSettings('worker', config), { field: 'tls.ca_file' });
  });

  it('workers send a heartbeat every 5 s, or six times within a shorter coordinator.heartbeat_timeout', () => {
    const intervalOf = (ms: number) =>
      withDefaults({ 'coordinator.heartbeat_timeout': ms } as never).heartbeatIntervalMs;
    assert.deepEqual([3_000, 30_000, 120_000].map(intervalOf), [500, 5_000, 5_000]);
  });
});

describe('--print-config', () => {
  it('--print-config rejects plaintext between named peers as start-up does, and the error names the opt-in', async () => {
    const args = ['coordinator', '--config', sharedFile(), '--json'];
    const { code, stdout } = await zkraft([...args, '--print-config']);
    assert.equal(code, 2, stdout);
    assert.match(stdout, /mutual TLS is required.*coordinator\.private_network/);
  });

  const invalid: readonly [ServiceCommand, Record<string, string>, string][] = [
    ['coordinator', { ZKRAFT_COORDINATOR_GRPC_HOST: '0.0.0.0' }, 'coordinator.grpc_host'],
    ['coordinator', { ZKRAFT_WORKER_TOKEN: 'short' }, 'worker.token'],
    ['coordinator', { ZKRAFT_TLS_CERT_FILE: '/missing' }, 'tls.key_file'],
    ['coordinator', { COORDINATOR_RAFT_COMMIT_TIMEOUT: '2m' }, 'coordinator.raft.commit_timeout'],
    ['coordinator', { DATABASE_URL: 'mysql://host' }, 'database.url'],
    ['coordinator', { ZKRAFT_S3_ENDPOINT: 'http://s3' }, 's3.bucket'],
    ['gateway', { ZKRAFT_ENCRYPTION_KEY: 'abc' }, 'encryption.key'],
    ['gateway', { SERVER_HOST: '0.0.0.0' }, 'server.host'],
    ['gateway', { ZKRAFT_SERVER_TRUST_PROXY: 'proxy' }, 'server.trust_proxy'],
    ['gateway', { RATE_LIMIT_WHITELIST: 'office' }, 'rate_limit.whitelist'],
    ['gateway', { ZKRAFT_AUTH_KEYS: 'acme:short' }, 'auth.keys'],
    ['worker', { WORKER_ID: 'a b' }, 'worker.id'],
    ['worker', { COORDINATOR_ADDRESS: 'no-port' }, 'worker.coordinator_address'],
    ['worker', { ZKRAFT_TLS_CA_FILE: '/missing' }, 'tls.ca_file'],
    ['dev', { ZKRAFT_METRICS_HOST: '0.0.0.0' }, 'metrics.host'],
  ];
  it('checkSettings accepts the defaults, and names the setting that would stop start-up', () => {
    for (const [command, env, field] of invalid) {
      checkSettings(command, loadConfig({ env: { ZKRAFT_ENCRYPTION_KEY } }));
      assert.throws(
        () => checkSettings(command, loadConfig({ env: { ZKRAFT_ENCRYPTION_KEY, ...env } })),
        { field },
        field,
      );
    }
    assert.throws(() => checkSettings('gateway', loadConfig()), { code: 'encryption_key_missing' });
  });
});
