/**
 * Reads and validates the TLS files named in the settings. A missing, malformed or mismatched file causes a
 * `config_invalid` error that identifies the setting. No error quotes a path, into which YAML can have folded a secret.
 */
import { createPrivateKey, type KeyObject, X509Certificate } from 'node:crypto';
import type { TlsIdentity } from '../common/http/index.ts';
import { messageOf, readTextFile, systemCodeOf, ZkraftError } from '../common/index.ts';
import type { Config, SettingKey } from '../config/index.ts';

/**
 * Reads a PEM certificate chain and its private key. `certKey` and `keyKey` name the settings that hold the two paths.
 * Returns undefined if both settings are empty.
 */
export function readTlsIdentity(
  config: Config,
  certKey: SettingKey = 'tls.cert_file',
  keyKey: SettingKey = 'tls.key_file',
): TlsIdentity | undefined {
  const certFile = String(config.get(certKey));
  const keyFile = String(config.get(keyKey));
  if (certFile === '' && keyFile === '') return undefined;
  for (const [missing, given, value] of [
    [certKey, keyKey, certFile],
    [keyKey, certKey, keyFile],
  ] as const) {
    if (value === '') throw invalid(missing, `required when ${given} is set; set both or neither`);
  }
  return readKeyPair({ setting: certKey, file: certFile }, { setting: keyKey, file: keyFile });
}

/** A file, and the setting that errors about the file name. */
interface NamedFile {
  readonly setting: SettingKey;
  readonly file: string;
}

/** Reads a PEM certificate chain and a private key, and checks that they belong together. */
export function readKeyPair(
  { setting: certKey, file: certFile }: NamedFile,
  { setting: keyKey, file: keyFile }: NamedFile,
): TlsIdentity {
  const cert = readPem(certKey, certFile);
  const key = readPem(keyKey, keyFile, 'the key file');
  const certificate = parseCertificate(certKey, cert);
  if (!certificate.checkPrivateKey(parsePrivateKey(keyKey, key))) {
    throw invalid(
      keyKey,
      `the key file is not the key of the certificate in ${certKey}; use the private key that belongs to this certificate`,
    );
  }
  return { cert, key };
}

/** Reads a PEM bundle of CA certificates. Returns undefined if the setting is empty. */
export function readCertificates(config: Config, setting: SettingKey): string | undefined {
  const file = String(config.get(setting));
  if (file === '') return undefined;
  const pem = readPem(setting, file);
  parseCertificate(setting, pem);
  return pem;
}

/** Returns the subject common name of a PEM certificate, if it has one. */
export function commonNameOf(cert: string): string | undefined {
  return /^CN=(.+)$/m.exec(new X509Certificate(cert).subject)?.[1];
}

function readPem(setting: SettingKey, file: string, subject = 'the file'): string {
  try {
    return readTextFile(file);
  } catch (cause) {
    const reason = systemCodeOf(cause) ?? messageOf(cause);
    throw invalid(setting, `${subject} cannot be read (${reason}); check its path and its permissions`);
  }
}

function parseCertificate(setting: SettingKey, pem: string): X509Certificate {
  try {
    return new X509Certificate(pem);
  } catch (cause) {
    throw invalid(setting, 'the file does not contain a PEM certificate', cause);
  }
}

/** Parses a private key. The parser's error is discarded, because it could reveal secret file contents. */
function parsePrivateKey(setting: SettingKey, pem: string): KeyObject {
  try {
    return createPrivateKey(pem);
  } catch {
    throw invalid(setting, 'the key file does not contain an unencrypted PEM private key');
  }
}

/** Returns the error for a problem with one setting. */
export function invalid(setting: SettingKey, problem: string, cause?: unknown): ZkraftError {
  const extra = cause === undefined ? {} : { cause };
  return new ZkraftError('config_invalid', `${setting}: ${problem}`, { field: setting, ...extra });
}

/**
 * Returns the settings for the coordinator and worker of `zkraft dev`, which share the process's certificate with the
 * gateway. Without a CA, the worker could not verify the coordinator, so their connection is then plaintext.
 */
export const devClusterConfig = (config: Config): Config =>
  config.get('tls.ca_file') === '' ? config.without(['tls.cert_file', 'tls.key_file']) : config;
