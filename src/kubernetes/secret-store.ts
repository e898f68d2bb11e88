/** Reads and writes the Secrets of the pod's namespace, with the pod's service account. */
import { readFile } from 'node:fs/promises';
import { messageOf, ZkraftError } from '../common/index.ts';

/** The entries of a Secret, as UTF-8 text. */
export type SecretData = Readonly<Record<string, string>>;

export interface SecretStore {
  /** Returns undefined if the Secret does not exist. */
  read(name: string): Promise<SecretData | undefined>;
  /** Rejects if the Secret exists. */
  create(name: string, data: SecretData): Promise<void>;
  /** Replaces all entries of an existing Secret. */
  replace(name: string, data: SecretData): Promise<void>;
}

const ACCOUNT_DIR = '/var/run/secrets/kubernetes.io/serviceaccount';
const TIMEOUT_MS = 15_000;

/** Uses the API server of the pod's cluster. `NODE_EXTRA_CA_CERTS` must name its CA. Methods reject with `config_invalid`. */
export const clusterSecrets: SecretStore = {
  async read(name) {
    const secret = await call('GET', name);
    return secret && mapValues(secret.data ?? {}, (value) => Buffer.from(value, 'base64').toString());
  },
  async create(name, data) {
    const metadata = { name, labels: { 'app.kubernetes.io/name': 'zkraft' } };
    await call('POST', name, { metadata, data: encode(data) });
  },
  async replace(name, data) {
    await call('PATCH', name, [{ op: 'add', path: '/data', value: encode(data) }]);
  },
};

async function call(method: string, name: string, body?: object): Promise<{ data?: SecretData } | undefined> {
  const failure = (reason: string, remedy?: string) =>
    new ZkraftError('config_invalid', `Kubernetes did not accept ${method} for the Secret ${name}: ${reason}`, {
      remedy,
    });
  // The kubelet replaces the token before it expires, so read it for each call.
  const [namespace, token] = await Promise.all(
    ['namespace', 'token'].map((file) => readFile(`${ACCOUNT_DIR}/${file}`, 'utf8')),
  );
  const { KUBERNETES_SERVICE_HOST: host = '', KUBERNETES_SERVICE_PORT: port } = process.env;
  const secrets = `https://${host.includes(':') ? `[${host}]` : host}:${port}/api/v1/namespaces/${namespace}/secrets`;
  const response = await fetch(method === 'POST' ? secrets : `${secrets}/${name}`, {
    method,
    headers: {
      authorization: `Bearer ${token}`,
      'content-type': method === 'PATCH' ? 'application/json-patch+json' : 'application/json',
    },
    body: body === undefined ? null : JSON.stringify(body),
    signal: AbortSignal.timeout(TIMEOUT_MS),
  }).catch((error: Error) => {
    throw failure(`${messageOf(error.cause ?? error)}`, 'check that this pod can reach the API server');
  });
  const result = (await response.json()) as { data?: SecretData; reason?: string };
  if (response.ok) return result;
  if (response.status === 404 && method === 'GET') return undefined;
  // The response's message could quote the Secret.
  throw failure(`status ${response.status} (${result.reason})`);
}

const encode = (data: SecretData): SecretData => mapValues(data, (value) => Buffer.from(value).toString('base64'));

const mapValues = (data: SecretData, map: (value: string) => string): SecretData =>
  Object.fromEntries(Object.entries(data).map(([key, value]) => [key, map(value)]));
