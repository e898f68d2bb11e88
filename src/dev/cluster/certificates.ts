/** Issues the TLS certificates of a local cluster. */
import { existsSync } from 'node:fs';
import { caFiles, needsCertificate, writeCa, writeCertificate } from '../certs/index.ts';
import { CA_NAMES, certificatesDir, type PlannedProcess } from './plan.ts';

const CA_DAYS = 3_650;
const CERTIFICATE_DAYS = 365;
const HOSTS = ['localhost', '127.0.0.1', '::1'];

/** Creates missing CAs and node certificates, and renews node certificates that expire within 60 days. */
export async function ensureCertificates(
  dir: string,
  plan: readonly Pick<PlannedProcess, 'name' | 'certificates'>[],
  now: Date,
): Promise<void> {
  for (const caName of CA_NAMES) {
    const certs = certificatesDir(dir, caName);
    if (!existsSync(caFiles(certs).certFile)) {
      const name = `zkraft local ${caName} CA`;
      await writeCa(name, { dir: certs, force: false, now, days: CA_DAYS });
    }
    for (const { name } of plan.filter(({ certificates }) => certificates.includes(caName))) {
      if (!(await needsCertificate(name, certs, now))) continue;
      await writeCertificate(name, HOSTS, { dir: certs, force: true, now, days: CERTIFICATE_DAYS });
    }
  }
}
