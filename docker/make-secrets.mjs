/**
 * Generates the master encryption key, passwords, tokens and certificates for the Compose and Kubernetes deployments.
 * The `raft` CA secures connections between coordinators, and the `grpc` CA secures connections from workers.
 * The coordinators use a third CA, `grpc/worker-ca`, to issue certificates to workers that join with a token.
 *
 * Usage: node docker/make-secrets.mjs [DIRECTORY] (default: docker/secrets)
 *
 * Existing files are kept, except that a node's certificate and key are both replaced if either is missing or the
 * certificate expires within 60 days. Delete a file to regenerate it. The master key is never regenerated, because a
 * new key cannot decrypt the existing database.
 *
 * The directory has mode 0700, which keeps other users of the host out. The files have mode 0444, because containers
 * mount them individually and run as a different user. The two `ca.key` files are never mounted and keep mode 0600.
 */
import { randomBytes } from 'node:crypto';
import { chmodSync, existsSync, mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';

const HERE = dirname(fileURLToPath(import.meta.url));
const CERTS = resolve(HERE, '../dist/src/dev/certs/index.js');
const SECRET_BYTES = 32;
/** Validity periods, equal to the defaults of `zkraft admin certs`. */
const CA_DAYS = 3_650;
const CERTIFICATE_DAYS = 365;
const LOCAL_HOSTS = ['localhost', '127.0.0.1', '::1'];

const MASTER_KEY = 'encryption-key';
/** The master key is created first, so that it exists whenever another secret does, even after an interrupted run. */
const SECRETS = [MASTER_KEY, 'database-password', 'worker-token', 'metrics-token', 'grafana-password'];
const COORDINATORS = ['coordinator-1', 'coordinator-2', 'coordinator-3'];
/**
 * Names of the worker certificates. All Kubernetes worker pods use the certificate named `worker`, so their worker IDs
 * start with that name.
 */
const WORKERS = ['worker-1', 'worker-2', 'worker'];

const directory = resolve(process.argv[2] ?? join(HERE, 'secrets'));

/** Returns a coordinator's host names on the Compose network and in Kubernetes. */
const hostsOf = (name) => [
  name,
  ...['', '.zkraft', '.zkraft.svc'].map((rest) => `${name}.coordinators${rest}`),
  ...LOCAL_HOSTS,
];

if (!existsSync(CERTS)) {
  process.stderr.write(
    `${CERTS} does not exist; run npm run build first, or run this script in an image (see docker/README.md)\n`,
  );
  process.exit(1);
}
const masterKeyFile = join(directory, MASTER_KEY);
if (!existsSync(masterKeyFile) && SECRETS.some((name) => existsSync(join(directory, name)))) {
  process.stderr.write(
    `${masterKeyFile} is missing, and a new key cannot decrypt an existing database; restore the file from your copy. For a new database, run zkraft admin encryption generate --out ${masterKeyFile}. Then run this script again\n`,
  );
  process.exit(1);
}
const { createCa, needsCertificate, writeCa, writeCertificate } = await import(pathToFileURL(CERTS).href);
mkdirSync(directory, { recursive: true, mode: 0o700 });
chmodSync(directory, 0o700);

const created = [];
for (const name of SECRETS) {
  const file = join(directory, name);
  if (existsSync(file)) continue;
  writeFileSync(file, randomBytes(SECRET_BYTES).toString('hex'), { flag: 'wx', mode: 0o400 });
  chmodSync(file, 0o444);
  created.push(name);
}
// Containers must be able to read the key file, but restoring or rotating the key can leave the file with mode 0600.
chmodSync(masterKeyFile, 0o444);
for (const [caName, nodes] of [
  ['raft', [...COORDINATORS, 'operator']],
  ['grpc', [...COORDINATORS, ...WORKERS]],
]) {
  const dir = join(directory, caName);
  const now = new Date();
  if (!existsSync(join(dir, 'ca.crt'))) {
    await writeCa(`zkraft ${caName}`, { dir, force: false, now, days: CA_DAYS });
    chmodSync(join(dir, 'ca.crt'), 0o444);
    created.push(`${caName}/ca.crt`);
  }
  for (const name of nodes) {
    if (!(await needsCertificate(name, dir, now))) continue;
    const hosts = COORDINATORS.includes(name) ? hostsOf(name) : LOCAL_HOSTS;
    await writeCertificate(name, hosts, { dir, force: true, now, days: CERTIFICATE_DAYS });
    for (const extension of ['crt', 'key']) chmodSync(join(dir, `${name}.${extension}`), 0o444);
    created.push(`${caName}/${name}.crt`);
  }
}
const workerCa = (extension) => join(directory, 'grpc', `worker-ca.${extension}`);
if (!existsSync(workerCa('crt')) || !existsSync(workerCa('key'))) {
  const { cert, key } = await createCa('zkraft worker', { now: new Date(), days: CA_DAYS });
  for (const extension of ['crt', 'key']) rmSync(workerCa(extension), { force: true });
  for (const [extension, pem] of Object.entries({ key, crt: cert })) {
    writeFileSync(workerCa(extension), pem, { mode: 0o400 });
    chmodSync(workerCa(extension), 0o444);
  }
  created.push('grpc/worker-ca.crt');
}
process.stdout.write(
  created.length === 0
    ? `All secrets in ${directory} are up to date.\n`
    : `Created in ${directory}: ${created.join(', ')}.\n`,
);
