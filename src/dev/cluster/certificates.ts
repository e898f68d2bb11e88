/** Issues the TLS certificates of a local cluster. */
import { caFiles, ensureCa, ensureCertificate, filesOf, LOCAL_HOSTS } from '../../deploy/certs.ts';
import { CA_NAMES, certificatesDir, type PlannedProcess } from './plan.ts';

/** Creates missing CAs and node certificates, and renews node certificates that expire within 60 days. */
export async function ensureCertificates(
  dir: string,
  plan: readonly Pick<PlannedProcess, 'name' | 'kind' | 'certificates'>[],
  now: Date,
): Promise<void> {
  for (const caName of CA_NAMES) {
    const certs = certificatesDir(dir, caName);
    await ensureCa(caFiles(certs), `zkraft local ${caName} CA`, now);
    for (const { name, kind } of plan.filter(({ certificates }) => certificates.includes(caName))) {
      const hosts = kind === 'worker' ? [] : LOCAL_HOSTS;
      const role = caName === 'raft' ? 'coordinator' : undefined;
      await ensureCertificate(caFiles(certs), filesOf(certs, name), name, hosts, { now }, role);
    }
  }
}
