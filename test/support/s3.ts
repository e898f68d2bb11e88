/** Starts SeaweedFS as a real S3 server on loopback. */
import { spawn } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { delimiter, join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { S3 } from '@aws-sdk/client-s3';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import type { S3Options } from '../../src/store/index.ts';
import { freePort } from './free-port.ts';

const WEED =
  process.env.ZKRAFT_TEST_WEED ??
  [join(PACKAGE_ROOT, '.cache/seaweedfs/bin'), ...(process.env.PATH ?? '').split(delimiter)]
    .map((dir) => join(dir, 'weed'))
    .find(existsSync);

/** The `skip` option for tests that need S3. */
export const S3_SKIP = WEED === undefined && 'SeaweedFS is not installed; see test/support/README.md';

const BUCKET = 'circuits';
const START_ATTEMPTS_MAX = 5;
const START_MS = 120_000;
/** Shell script that runs the server and kills it when standard input closes, for example if the test process dies. */
const SUPERVISOR = 'exec 3<&0; (read -r _ <&3; kill -KILL 0) >/dev/null 2>&1 & exec "$@"';

export interface TestS3 {
  readonly options: S3Options;
  /** Environment variables that configure a gateway or coordinator with the values in `options`. */
  readonly env: Record<string, string>;
  readonly client: S3;
  readonly pid: number;
  stop(): Promise<void>;
}

/**
 * Starts the S3 server and resolves once a test write succeeds. Retries a failed start with new ports, because another
 * process may have taken a chosen port.
 */
export async function startS3(): Promise<TestS3> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await startServer();
    } catch (error) {
      if (attempt === START_ATTEMPTS_MAX) throw error;
    }
  }
}

async function startServer(): Promise<TestS3> {
  const dir = mkdtempSync(join(tmpdir(), 'zkraft-test-s3-'));
  const [accessKey, secretKey] = [randomUUID(), randomUUID()];
  const identity = { name: 'test', credentials: [{ accessKey, secretKey }], actions: ['Admin'] };
  writeFileSync(join(dir, 's3.json'), JSON.stringify({ identities: [identity] }));
  const flags: Record<string, unknown> = {
    dir,
    ip: '127.0.0.1',
    'ip.bind': '127.0.0.1',
    'master.telemetry': false,
    'master.peers': 'none',
    'master.volumeSizeLimitMB': 1024,
    'volume.max': 64,
    'volume.minFreeSpace': 0,
    'filer.localSocket': join(dir, 'filer.sock'),
    s3: true,
    's3.config': join(dir, 's3.json'),
    's3.localSocket': join(dir, 's3.sock'),
    's3.port.iceberg': 0,
  };
  for (const service of ['master', 'volume', 'filer', 's3']) {
    for (const port of ['port', 'port.grpc']) flags[`${service}.${port}`] = await freePort();
  }
  const args = ['-logtostderr', 'server', ...Object.entries(flags).map(([name, value]) => `-${name}=${value}`)];
  const child = spawn('/bin/sh', ['-c', SUPERVISOR, 'sh', WEED as string, ...args], {
    cwd: dir,
    env: { HOME: dir, TMPDIR: dir },
    stdio: ['pipe', 'ignore', 'pipe'],
    // The supervisor kills its process group, so it needs a group of its own.
    detached: true,
  });
  const exited = once(child, 'exit');
  let log = '';
  child.stderr.on('data', (chunk) => {
    log = `${log}${chunk}`.slice(-4_096);
  });
  const endpoint = `http://127.0.0.1:${flags['s3.port']}`;
  const access = { endpoint, region: 'us-east-1', credentials: { accessKeyId: accessKey, secretAccessKey: secretKey } };
  const client = new (await import('@aws-sdk/client-s3')).S3({ ...access, forcePathStyle: true, maxAttempts: 1 });
  const stop = async (): Promise<void> => {
    client.destroy();
    child.stdin.destroy();
    await exited;
    rmSync(dir, { recursive: true, force: true });
  };
  for (const abortSignal = AbortSignal.timeout(START_MS); ; await sleep(200)) {
    try {
      await client.createBucket({ Bucket: BUCKET }, { abortSignal }).catch((error) => {
        if (!error.name.startsWith('BucketAlready')) throw error;
      });
      await client.putObject({ Bucket: BUCKET, Key: 'probe', Body: new Uint8Array(65_536) }, { abortSignal });
      break;
    } catch (cause) {
      if (child.exitCode === null && child.signalCode === null && !abortSignal.aborted) continue;
      await stop();
      throw new Error(`SeaweedFS did not start:\n${log}`, { cause });
    }
  }
  return {
    options: { ...access, bucket: BUCKET, prefix: 'zkraft/', pathStyle: true },
    env: {
      ZKRAFT_S3_BUCKET: BUCKET,
      ZKRAFT_S3_ENDPOINT: endpoint,
      AWS_ACCESS_KEY_ID: accessKey,
      AWS_SECRET_ACCESS_KEY: secretKey,
    },
    client,
    pid: child.pid as number,
    stop,
  };
}
