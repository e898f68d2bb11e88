/** Reads the `s3` settings. The AWS SDK finds the credentials by its own rules. */
import type { Config } from '../config/index.ts';
import type { S3Options } from '../store/index.ts';

/** Returns undefined if S3 is not configured. */
export function s3OptionsOf(config: Config): S3Options | undefined {
  const [, bucket, prefix = 'zkraft/'] = /^([^/]+)(?:\/(.*))?$/.exec(config.get('s3.bucket')) ?? [];
  if (bucket === undefined) return undefined;
  const endpoint = config.get('s3.endpoint') || undefined;
  // Self-hosted servers usually have no host name for each bucket, and accept this region.
  return { bucket, prefix, endpoint, pathStyle: endpoint !== undefined, region: process.env.AWS_REGION || 'us-east-1' };
}
