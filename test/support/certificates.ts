/** Generates test certificates with OpenSSL at run time, because checked-in certificates would expire. */
import { execFileSync, spawnSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';

/** A value for the `skip` test option: a reason if OpenSSL is missing, otherwise false. */
export const WITHOUT_OPENSSL: string | false =
  spawnSync('openssl', ['version']).status === 0 ? false : 'openssl is not installed, so TLS is not tested';

export interface Pair {
  readonly cert: string;
  readonly key: string;
}

export interface TestCa extends Pair {
  /** Issues a certificate for 127.0.0.1 and localhost with `name` as its common name, after `fields` such as /OU=x. */
  issue(name: string, fields?: string): Pair;
}

/** Creates a CA in the existing directory `dir`. The returned `cert` and `key` are file paths. */
export function createTestCa(dir: string, name: string): TestCa {
  const openssl = (...args: string[]): void => void execFileSync('openssl', args, { cwd: dir, stdio: 'pipe' });
  const newKey = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:prime256v1', '-nodes'];
  const paths = (stem: string): Pair => ({ cert: join(dir, `${stem}.crt`), key: join(dir, `${stem}.key`) });
  const ca = paths(name);
  openssl('req', '-x509', ...newKey, '-keyout', ca.key, '-out', ca.cert, '-days', '2', '-subj', `/CN=${name}`);
  return {
    ...ca,
    issue: (subject, fields = '') => {
      const pair = paths(`${name}-${subject}`);
      const request = `${pair.cert}.csr`;
      const extensions = `${pair.cert}.ext`;
      writeFileSync(extensions, 'subjectAltName=IP:127.0.0.1,DNS:localhost\n');
      openssl('req', '-new', ...newKey, '-keyout', pair.key, '-out', request, '-subj', `${fields}/CN=${subject}`);
      const signer = ['-CA', ca.cert, '-CAkey', ca.key, '-CAcreateserial'];
      openssl('x509', '-req', '-in', request, ...signer, '-out', pair.cert, '-days', '2', '-extfile', extensions);
      return pair;
    },
  };
}
