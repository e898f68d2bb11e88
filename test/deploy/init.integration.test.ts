/** Checks the folders of `zkraft cluster init`. test/docker/secrets.integration.test.ts covers `--containers`. */
import assert from 'node:assert/strict';
import { X509Certificate } from 'node:crypto';
import {
  cpSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { it } from 'node:test';
import { sha256Hex } from '../../src/common/index.ts';
import { hostsOutside } from '../../src/common/x509/index.ts';
import { loadConfig } from '../../src/config/index.ts';
import { writeCa, writeCertificate } from '../../src/deploy/certs.ts';
import { type InitOptions, initHosts, replacedDir } from '../../src/deploy/init.ts';
import { checkSettings } from '../../src/launch/check-settings.ts';
import { listenHost } from '../../src/launch/raft.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const root = temporaryDirectory('init');
const HOSTS = ['a.example', '10.0.0.2', 'fd00::3'];
const FOLDERS = ['a.example', '10.0.0.2', 'fd00--3'];
const DATABASE_URL = 'postgres://zk:hunter2@db.example/zk?sslmode=verify-full';
const DAY_MS = 86_400_000;

let count = 0;
async function newCluster(databaseUrl = DATABASE_URL) {
  const out = join(root, String(count++));
  const again = (options: Partial<InitOptions> = {}) => initHosts({ out, now: new Date(), choices: {}, ...options });
  const result = await again({ choices: { hosts: HOSTS }, databaseUrl });
  const paths = () => readdirSync(out, { recursive: true, encoding: 'utf8' }).sort();
  const read = (path: string): string => readFileSync(join(out, path), 'utf8');
  const files = () => paths().filter((path) => statSync(join(out, path)).isFile());
  const snapshot = () => files().map((path) => [path, read(path), statSync(join(out, path)).mtimeMs]);
  const settings = (folder: string) => loadConfig({ file: join(out, folder, 'settings.yaml') });
  return { out, result, again, paths, files, read, snapshot, settings };
}

it('a host folder has valid settings with TLS and API keys, wherever it is copied', async () => {
  const { out, read, result } = await newCluster();
  assert.match(result.warnings.join('\n'), /^The gateways will reject every task for the development keys.*$/);
  const hash = sha256Hex(read('operator/api-key').trim());
  for (const [i, folder] of FOLDERS.entries()) {
    renameSync(join(out, folder), join(root, `moved-${i}`));
    const config = loadConfig({ file: join(root, `moved-${i}`, 'settings.yaml') });
    checkSettings('coordinator', config);
    checkSettings('gateway', config);
    assert.equal(config.get('tls.cert_file'), join(root, `moved-${i}`, 'host.crt'));
    assert.equal(config.get('coordinator.advertise_address'), ['a.example:9090', '10.0.0.2:9090', '[fd00::3]:9090'][i]);
    assert.equal(config.get('coordinator.grpc_host'), i === 2 ? '::' : '0.0.0.0');
    assert.equal(listenHost(config), i === 2 ? '[::]' : '0.0.0.0');
    assert.equal(config.get('database.url'), DATABASE_URL);
    assert.equal(config.get('auth.first_key_sha256'), hash);
    assert.equal(config.get('auth.mode'), 'keys');
    assert.equal(config.get('circuits.allow_single_party_keys'), false);
    assert.equal(config.get('metrics.host'), '127.0.0.1');
  }
});

it('only the owner can read the files, and each secret is only where it is needed', async () => {
  const { out, paths, files, read } = await newCluster();
  for (const path of paths().filter((name) => !name.endsWith('.crt'))) {
    const isExecutable = !files().includes(path) || path.endsWith('/start');
    assert.equal(statSync(join(out, path)).mode & 0o777, isExecutable ? 0o700 : 0o600, path);
  }
  const holders = (secret: string) => files().filter((path) => read(path).includes(secret.trim()));
  for (const path of ['operator/ca.key', 'operator/api-key', 'operator/operator.key', 'a.example/host.key'])
    assert.deepEqual(holders(read(path)), [path]);
  const everywhere = (name: string) => [...FOLDERS, 'operator'].map((folder) => `${folder}/${name}`).sort();
  for (const name of ['encryption.key', 'worker-ca.key'])
    assert.deepEqual(holders(read(`operator/${name}`)), everywhere(name));
  assert.deepEqual(holders('hunter2'), everywhere('database-url'));
});

it('a second run changes nothing, even without the first API key and the key of the root CA', async () => {
  const { out, again, snapshot } = await newCluster();
  for (const name of ['api-key', 'ca.key']) rmSync(join(out, 'operator', name));
  const before = snapshot();
  const same = { choices: { hosts: HOSTS.toReversed() }, databaseUrl: DATABASE_URL };
  for (const options of [same, { defaultDatabaseUrl: 'postgres://other/db' }])
    assert.deepEqual((await again(options)).changed, []);
  assert.deepEqual(snapshot(), before);
});

it('certificates are renewed on request, within 60 days of expiry, and for a new name, and nothing else changes', async () => {
  const { again, read } = await newCluster();
  const ofHosts = (...names: string[]) => FOLDERS.flatMap((folder) => names.map((name) => `${folder}/${name}.crt`));
  const all = ['operator/operator.crt', ...ofHosts('host', 'grpc', 'raft')];
  const after = (days: number) => ({ now: new Date(Date.now() + days * DAY_MS) });
  assert.deepEqual((await again({ renew: true })).changed, all);
  const named = await again({ choices: { gateway_names: ['zk.example'] } });
  assert.deepEqual(named.changed, [...ofHosts('host', 'grpc'), 'operator/ca.crt', 'operator/cluster.yaml']);
  assert.match(named.warnings.join(), /ca\.crt again.*not permit zk\.example, so they will reject every host/);
  assert.deepEqual((await again(after(760))).changed, []);
  assert.deepEqual((await again(after(770))).changed, ofHosts('host'));
  const renewed = new X509Certificate(read('10.0.0.2/host.crt'));
  assert.ok(renewed.checkHost('zk.example') && renewed.checkIP('10.0.0.2'));
  assert.ok(Date.parse(renewed.validTo) - Date.parse(renewed.validFrom) < 825 * DAY_MS);
});

it('an added host is listed last, so that it cannot create a second cluster, and the others keep their certificates', async () => {
  const { again, settings } = await newCluster();
  const { changed, warnings } = await again({ choices: { hosts: ['d.example', ...HOSTS] } });
  assert.deepEqual(
    changed.filter((path) => !/^(d\.example|operator)\//.test(path)),
    FOLDERS.map((folder) => `${folder}/settings.yaml`),
  );
  const peers = settings('d.example').get('coordinator.raft.peers');
  assert.deepEqual(
    peers.map(({ id }) => id),
    [...FOLDERS, 'd.example'],
  );
  assert.match(warnings.join(), /^4 hosts tolerate no more failures than 3/);
  assert.match((await again({ choices: { hosts: HOSTS } })).warnings.join(), /remove-peer d\.example/);
});

it("the clients' CA follows the cluster's names, with a warning only if clients must import it again", async () => {
  const { again, read } = await newCluster();
  const outside = () => hostsOutside(read('operator/ca.crt'), [...HOSTS, 'zk.example', '10.0.0.4', 'localhost']);
  await again({ choices: { gateway_names: ['zk.example'] } });
  assert.deepEqual(await outside(), ['10.0.0.4', 'localhost']);
  const { warnings } = await again({ choices: { hosts: [...HOSTS, 'd.zk.example', '10.0.0.4'] } });
  assert.match(warnings.join(), /^Clients must import .*not permit 10\.0\.0\.4, so they will reject the new hosts/);
  assert.deepEqual((await again({ choices: { gateway_names: [] } })).warnings, []);
  assert.deepEqual(await outside(), ['zk.example', 'localhost']);
  assert.equal(new X509Certificate(read('a.example/host.crt')).subjectAltName, 'DNS:a.example');
});

it("the clients' CA is written again if the root CA was replaced, or if its file is damaged", async () => {
  const [{ out, again, read }, other] = [await newCluster(), await newCluster()];
  for (const name of ['internal-ca.crt', 'ca.key'])
    cpSync(join(other.out, 'operator', name), join(out, 'operator', name));
  const certifiesHost = () =>
    new X509Certificate(read('a.example/host.crt')).verify(new X509Certificate(read('operator/ca.crt')).publicKey);
  assert.match((await again()).warnings.join(), /^Clients must import .*not from the current CA/);
  assert.ok(certifiesHost());
  writeFileSync(join(out, 'operator/ca.crt'), 'damaged');
  assert.deepEqual((await again()).changed, ['operator/ca.crt']);
  assert.ok(certifiesHost());
});

it("the operator's settings, choices and master keys reach every host and persist", async () => {
  const { out, again, settings, read } = await newCluster();
  const keys = `${'ab'.repeat(32)}\n${read('operator/encryption.key')}`;
  writeFileSync(join(out, 'operator/encryption.key'), keys);
  writeFileSync(join(out, 'operator/host-settings.yaml'), 'server: { port: 8443 }\nraft: { raft_port: 7100 }\n');
  await again({ choices: { allow_single_party_keys: true } });
  assert.equal((await again()).hosts[2]?.gatewayUrl, 'https://[fd00::3]:8443');
  for (const config of FOLDERS.map(settings)) {
    assert.equal(config.get('server.port'), 8443);
    assert.equal(config.get('coordinator.raft.peers')[0]?.address, 'a.example:7100');
    assert.equal(config.get('circuits.allow_single_party_keys'), true);
    assert.equal(config.get('encryption.key'), keys);
  }
});

it('a new cluster whose gateways accept development keys gives no warning about them', async () => {
  const choices = { hosts: HOSTS, allow_single_party_keys: true };
  const options = { out: join(root, String(count++)), now: new Date(), choices, databaseUrl: DATABASE_URL };
  assert.deepEqual((await initHosts(options)).warnings, []);
});

it("the database's CA is copied to every folder, unless it is the system's", async () => {
  const plain = await newCluster('postgres://db.example/zk?sslrootcert=system');
  assert.doesNotMatch(plain.result.warnings.join(), /database/);
  const { settings } = loadConfig({ file: join(plain.out, 'a.example/settings.yaml') });
  assert.equal(settings['database.url'], 'postgres://db.example/zk?sslrootcert=system');
  const ca = join(root, 'database ca.crt');
  cpSync(join(plain.out, 'operator/ca.crt'), ca);
  const { out, again } = await newCluster(`${DATABASE_URL}&sslrootcert=${ca}`);
  const moved = `${out} moved`;
  renameSync(out, moved);
  rmSync(ca);
  for (const folder of ['operator', 'a.example']) {
    const url = new URL(loadConfig({ file: join(moved, folder, 'settings.yaml') }).get('database.url'));
    assert.equal(readFileSync(url.searchParams.get('sslrootcert') ?? '', 'utf8'), plain.read('operator/ca.crt'));
  }
  assert.deepEqual((await again({ out: moved })).changed, []);
});

it('invalid input names its flag, never quotes the password, and writes nothing', async () => {
  const out = join(root, 'rejected');
  const cases: [string | undefined, string, string, RegExp][] = [
    [undefined, DATABASE_URL, 'hosts', /is required/],
    ['a,b', DATABASE_URL, 'hosts', /use 1, 3, 5 or 7/],
    ['a,b,a', DATABASE_URL, 'hosts', /a twice/],
    ['a,b,localhost', DATABASE_URL, 'hosts', /loopback/],
    ['operator', DATABASE_URL, 'hosts', /another name/],
    ...['a:7000', '../a', '', '0.0.0.0', '10.0.0.256', '*.a.example'].map((host): [string, string, string, RegExp] => [
      host,
      DATABASE_URL,
      'hosts',
      /without a scheme or port/,
    ]),
    ['a', '', 'database-url', /is required/],
    ['a', 'mysql://zk:hunter2@db/zk', 'database-url', /must begin with postgres/],
    ['a', `${DATABASE_URL}&sslrootcert=/absent`, 'database-url', /sslrootcert that cannot be read/],
    ['a', `${DATABASE_URL}&sslrootcert=~/ca.crt`, 'database-url', /begins with ~/],
  ];
  for (const [hosts, databaseUrl, field, message] of cases) {
    const run = initHosts({ out, now: new Date(), choices: { hosts: hosts?.split(',') }, databaseUrl });
    await assert.rejects(run, { code: 'usage', field, message });
    await assert.rejects(run, (error: Error) => !error.message.includes('hunter2'));
  }
  assert.ok(!existsSync(out));
});

it('an existing cluster gets neither a new master key or CA, nor an entirely new set of hosts', async () => {
  const { out, again, snapshot } = await newCluster();
  const before = snapshot();
  await assert.rejects(again({ choices: { hosts: ['d.example'] } }), { field: 'hosts', message: /list them too/ });
  for (const name of ['encryption.key', 'internal-ca.crt', 'worker-ca.crt', 'worker-ca.key']) {
    renameSync(join(out, 'operator', name), join(root, 'aside'));
    await assert.rejects(again(), { field: 'out', message: new RegExp(`/${name} is missing.*restore the file`) });
    renameSync(join(root, 'aside'), join(out, 'operator', name));
  }
  assert.deepEqual(snapshot(), before);
});

it("without the operator's folder, the secrets in the hosts' folders are not replaced", async () => {
  const { out, again, snapshot } = await newCluster();
  rmSync(join(out, 'operator'), { recursive: true });
  const before = snapshot();
  await assert.rejects(again({ choices: { hosts: HOSTS }, databaseUrl: DATABASE_URL }), { code: 'config_invalid' });
  assert.deepEqual(snapshot(), before);
});

it('a one-year certificate is replaced by one that lasts as long as the CA', async () => {
  const { out, again, read } = await newCluster();
  const options = { dir: join(out, 'operator'), force: true, now: new Date(), days: 365 };
  await assert.rejects(writeCa('other', options), /--new-ca/);
  await writeCertificate('operator', [], { role: 'operator', ...options });
  assert.deepEqual((await again()).changed, ['operator/operator.crt']);
  const endOf = (name: string) => new X509Certificate(read(`${name}.crt`)).validTo;
  for (const name of ['operator/operator', 'a.example/raft', 'a.example/grpc'])
    assert.equal(endOf(name), endOf('operator/internal-ca'), name);
});

it('new CAs replace every certificate and the worker token, even after expiry, and the old files are kept', async () => {
  const { out, again, files, read } = await newCluster();
  const paths = files();
  for (const days of [0, 4_000]) {
    const before = paths.map(read);
    const now = new Date(Date.now() + days * DAY_MS);
    await again({ now, newCa: true });
    for (const [i, path] of paths.entries()) {
      const isReplaced = /(\.crt|(?<!encryption)\.key|worker-token)$/.test(path);
      assert.equal(read(path) !== before[i], isReplaced, path);
      if (isReplaced) assert.equal(readFileSync(join(replacedDir({ out, now }), path), 'utf8'), before[i]);
    }
  }
});

it('a replacement of the CAs that is interrupted can be repeated, and the first run has kept the original files', async () => {
  const { out, again, read, settings } = await newCluster();
  const [now, original] = [new Date(), read('operator/ca.key')];
  // The run fails at the second host, when the CAs and the first host already have new files.
  const obstacle = join(out, '10.0.0.2/settings.yaml');
  rmSync(obstacle);
  mkdirSync(obstacle);
  await assert.rejects(again({ now, newCa: true }));
  assert.notEqual(read('operator/ca.key'), original);
  rmSync(obstacle, { recursive: true });
  await again({ newCa: true });
  assert.equal(readFileSync(join(replacedDir({ out, now }), 'operator/ca.key'), 'utf8'), original);
  const { publicKey } = new X509Certificate(read('operator/ca.crt'));
  for (const folder of FOLDERS) {
    checkSettings('coordinator', settings(folder));
    for (const name of ['host', 'grpc', 'raft'])
      assert.ok(new X509Certificate(read(`${folder}/${name}.crt`)).verify(publicKey), `${folder}/${name}`);
  }
});
