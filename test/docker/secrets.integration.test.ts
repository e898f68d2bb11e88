/** Checks that `zkraft cluster init --containers` generates the files, permissions and certificates that the deployments need. */
import assert from 'node:assert/strict';
import { createPrivateKey, X509Certificate } from 'node:crypto';
import { existsSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { before, describe, it } from 'node:test';
import { loadConfig } from '../../src/config/index.ts';
import { WorkerCa } from '../../src/coordinator/service/index.ts';
import { writeCa, writeCertificate } from '../../src/deploy/certs.ts';
import { initContainers, replacedDir } from '../../src/deploy/init.ts';
import { workerCaOf } from '../../src/launch/coordinator.ts';
import { masterKeysOf } from '../../src/launch/encryption.ts';
import { configureRaftNode } from '../../src/launch/raft.ts';
import { readCertificates, readTlsIdentity } from '../../src/launch/tls.ts';
import { filesUnder } from '../repo/source-tree.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { readCompose, secretsOf, zkraftServices } from './compose.ts';
import { imageOf } from './dockerfile.ts';
import { makeSecrets, relocated } from './settings.ts';

const dir = temporaryDirectory('secrets');
const secretsDir = join(dir, 'secrets');
const SECRETS = ['database-password', 'encryption-key', 'grafana-password', 'metrics-token', 'worker-token'];

before(() => makeSecrets(secretsDir));

const files = (at = secretsDir): string[] =>
  readdirSync(at, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile() && entry.name !== '.gitignore')
    .map((entry) => join(entry.parentPath, entry.name).slice(at.length + 1))
    .sort();
const modeOf = (path: string): string => (statSync(path).mode & 0o777).toString(8);

/**
 * Asserts that a coordinator's or worker's certificates can be loaded, are signed by the configured CAs and match the
 * service's ID. For a coordinator, `host` is the host name that the coordinator must advertise.
 */
function checkEndpoints(kind: string, env: Readonly<Record<string, string>>, host: string | undefined): void {
  const config = loadConfig({ env });
  assert.equal(masterKeysOf(config).length, kind === 'worker' ? 0 : 1, `number of master keys of a ${kind}`);
  if (kind === 'coordinator') {
    const id = config.get('coordinator.id');
    configureRaftNode(config, { dir: config.get('coordinator.raft.raft_dir') }, () => {});
    const grpc = readTlsIdentity(config, 'tls.cert_file', 'tls.key_file');
    const raft = new X509Certificate(readFileSync(config.get('coordinator.raft.cert_file')));
    const presented = new X509Certificate(grpc?.cert ?? '');
    assert.equal(raft.subject, `OU=zkraft-coordinator\nCN=${id}`);
    assert.ok(raft.verify(new X509Certificate(readFileSync(config.get('coordinator.raft.ca_file'))).publicKey));
    assert.ok(presented.verify(new X509Certificate(readCertificates(config, 'tls.ca_file') ?? '').publicKey));
    const advertised = config.get('coordinator.advertise_address').split(':')[0] ?? '';
    assert.equal(advertised, host);
    for (const name of [advertised, 'localhost'])
      assert.ok(presented.checkHost(name), `the certificate of ${id} is not valid for ${name}`);
    // A Raft certificate must not verify against the gRPC CA.
    assert.ok(!raft.verify(new X509Certificate(readCertificates(config, 'tls.ca_file') ?? '').publicKey));
    const workerCa = workerCaOf(config);
    assert.ok(workerCa && grpc);
    new WorkerCa(workerCa, { ...grpc, clientCa: readCertificates(config, 'tls.ca_file') ?? '' });
    assert.ok(config.get('worker.token').length >= 16);
  } else {
    const own = new X509Certificate(readTlsIdentity(config, 'tls.cert_file', 'tls.key_file')?.cert ?? '');
    assert.ok(own.verify(new X509Certificate(readCertificates(config, 'tls.ca_file') ?? '').publicKey));
    assert.deepEqual([own.keyUsage, own.subjectAltName], [['1.3.6.1.5.5.7.3.2'], undefined], 'only for TLS clients');
    const name = own.subject.replace('OU=zkraft-worker\nCN=', '');
    const id = config.get('worker.id');
    assert.ok(id === name || id.startsWith(`${name}-`), `worker ID ${id} does not match the certificate name ${name}`);
  }
}

describe('cluster init --containers', () => {
  it('cluster init creates every secret that the Compose file references', () => {
    const { secrets } = readCompose();
    const created = files();
    for (const [name, { file }] of Object.entries(secrets))
      assert.ok(created.includes(file.replace('./secrets/', '')), name);
  });

  it('the generated passwords and tokens have 256 bits and are all different, even across two output directories', () => {
    const again = join(dir, 'again');
    makeSecrets(again);
    const values = [secretsDir, again].flatMap((at) => SECRETS.map((name) => readFileSync(join(at, name), 'utf8')));
    for (const value of values) assert.match(value, /^[0-9a-f]{64}$/);
    assert.equal(new Set(values).size, values.length);
  });

  it('only the owner can access the secrets directory, the first API key and the keys of the Raft and gRPC CAs, and all other generated files have mode 444', () => {
    assert.equal(modeOf(secretsDir), '700');
    const keys = files().filter((path) => /\/ca\.key$|^api-key$/.test(path));
    assert.deepEqual(keys, ['api-key', 'grpc/ca.key', 'raft/ca.key']);
    for (const path of files()) assert.equal(modeOf(join(secretsDir, path)), keys.includes(path) ? '600' : '444', path);
    const named = Object.values(readCompose().secrets).map(({ file }) => file);
    assert.ok(named.every((file) => !file.endsWith('/ca.key')));
  });

  it('a second run of cluster init leaves the generated files unchanged', () => {
    const before = files().map((path) => [path, readFileSync(join(secretsDir, path), 'utf8')]);
    assert.match(makeSecrets(secretsDir), /^Everything in .* is up to date/);
    assert.deepEqual(
      files().map((path) => [path, readFileSync(join(secretsDir, path), 'utf8')]),
      before,
    );
  });

  it('cluster init does not replace a lost master key, and makes a restored key readable in containers', () => {
    const file = join(secretsDir, 'encryption-key');
    const key = readFileSync(file);
    rmSync(file);
    assert.throws(() => makeSecrets(secretsDir), /encryption-key is missing.*restore the file/);
    assert.ok(!existsSync(file));
    writeFileSync(file, key, { mode: 0o600 });
    makeSecrets(secretsDir);
    assert.deepEqual([readFileSync(file), modeOf(file)], [key, '444']);
  });

  it('cluster init reissues a certificate that is missing or expires within 60 days', async () => {
    const at = (name: string): string => join(secretsDir, 'grpc', name);
    const short = { dir: join(secretsDir, 'grpc'), force: true, now: new Date(), days: 59 };
    await writeCertificate('worker-1', [], short);
    rmSync(at('worker-2.crt'));
    const kept = readFileSync(at('worker.crt'), 'utf8');
    assert.match(makeSecrets(secretsDir), /: grpc\/worker-1\.crt, grpc\/worker-2\.crt\.$/m);
    for (const name of ['worker-1', 'worker-2']) {
      const certificate = new X509Certificate(readFileSync(at(`${name}.crt`)));
      assert.ok(Date.parse(certificate.validTo) > Date.now() + 300 * 86_400_000);
      assert.ok(certificate.checkPrivateKey(createPrivateKey(readFileSync(at(`${name}.key`)))));
      assert.equal(modeOf(at(`${name}.key`)), '444');
    }
    assert.equal(readFileSync(at('worker.crt'), 'utf8'), kept);
  });

  it('only cluster init replaces the CAs, and it keeps the master key, the API key and the passwords', async () => {
    const options = { out: join(dir, 'new-ca'), now: new Date() };
    await initContainers(options);
    const forced = { dir: join(options.out, 'raft'), force: true, now: new Date(), days: 1 };
    await assert.rejects(writeCa('other', forced), /cluster init --out \S+ --new-ca --containers/);
    const before = files(options.out).map((path) => [path, readFileSync(join(options.out, path), 'utf8')] as const);
    await initContainers({ ...options, newCa: true });
    for (const [path, text] of before) {
      const isReplaced = /\.(crt|key)$|^worker-token$/.test(path);
      assert.equal(readFileSync(join(options.out, path), 'utf8') !== text, isReplaced, path);
      if (isReplaced) assert.equal(readFileSync(join(replacedDir(options), path), 'utf8'), text, path);
    }
  });

  it('the docker directory contains no key or certificate files outside docker/secrets', () => {
    assert.ok(
      filesUnder('docker').every((path) => !/\.(key|crt|pem)$/.test(path) || path.startsWith('docker/secrets/')),
    );
  });
});

describe('generated certificates', () => {
  it('the generated certificates match the IDs of the Compose coordinators and workers, and the host names of the coordinators', () => {
    const compose = readCompose();
    let count = 0;
    for (const [name, service] of zkraftServices(compose)) {
      if (!/^(coordinator|worker)-/.test(name)) continue;
      const hostPaths = new Map(
        [...secretsOf(compose, service)].map(([inside, file]) => [
          inside,
          join(secretsDir, file.replace('./secrets/', '')),
        ]),
      );
      const env = { ...imageOf(service.build?.target ?? '').env, ...service.environment };
      checkEndpoints(name.split('-')[0] ?? '', relocated(env, hostPaths), name);
      count += 1;
    }
    assert.equal(count, 7);
  });
});
