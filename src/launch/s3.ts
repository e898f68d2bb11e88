/** Reads and validates the `s3` settings. */
import { ZkraftError } from '../common/index.ts';
import type { Config } from '../config/index.ts';
import type { S3Options } from '../store/index.ts';

/** Returns undefined if S3 is not configured. Throws `config_invalid` if the settings are incomplete. */
export function s3OptionsOf(config: Config): S3Options | undefined {
  for (const [given, field] of [
    ['s3.endpoint', 's3.bucket'],
    ['s3.access_key_id', 's3.secret_access_key'],
    ['s3.secret_access_key', 's3.access_key_id'],
  ] as const) {
    if (config.get(given) !== '' && config.get(field) === '') {
      throw new ZkraftError('config_invalid', `${given} is set, so ${field} must also be set`, { field });
    }
  }
  if (config.get('s3.bucket') === '') return undefined;
  const accessKeyId = config.get('s3.access_key_id');
  return {
    bucket: config.get('s3.bucket'),
    region: config.get('s3.region'),
    prefix: config.get('s3.prefix'),
    endpoint: config.get('s3.endpoint') || undefined,
    pathStyle: config.get('s3.path_style'),
    credentials: accessKeyId ? { accessKeyId, secretAccessKey: config.get('s3.secret_access_key') } : undefined,
  };
}
