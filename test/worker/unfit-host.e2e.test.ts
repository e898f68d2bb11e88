/** Starts real workers on hosts that cannot prove. Each must exit with the cause before it tries to join. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { encodeJoinToken, PACKAGE_ROOT } from '../../src/common/index.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const dir = temporaryDirectory('unfit-host');
const token = { secret: 'a'.repeat(43), caFingerprint: '0'.repeat(64), addresses: ['127.0.0.1:1'], serverNames: [] };

/** Runs a worker after the shell command `setUp`, and returns its exit code followed by its errors. */
function outcomeAfter(setUp: string, dataDir: string): string {
  const worker = [process.execPath, join(PACKAGE_ROOT, 'dist/src/cli/main.js'), 'worker', '--threads', '1'];
  const flags = ['--data-dir', join(dir, dataDir), '--metrics-port', '0', '--join', encodeJoinToken(token)];
  const args = ['-c', `${setUp} && exec "$@"`, 'sh', ...worker, ...flags];
  const { status, stderr } = spawnSync('sh', args, { cwd: dir, timeout: 60_000, killSignal: 'SIGKILL' });
  return `${status} ${stderr}`;
}

describe('a worker does not join', { skip: process.platform !== 'linux' }, () => {
  it('under an address-space limit', () => {
    assert.match(outcomeAfter(`ulimit -v ${32 * 2 ** 20}`, 'limited'), /^4 .*address-space limit of 32 GiB/s);
  });

  it('without WebAssembly', () => {
    assert.match(outcomeAfter('export NODE_OPTIONS=--jitless', 'jitless'), /^4 .*remove --jitless/s);
  });

  it('if no circuit fits in its memory', () => {
    assert.match(outcomeAfter('export ZKRAFT_WORKER_MEMORY_MB=8', 'small'), /^2 .*worker\.memory_mb is 8/s);
  });

  it('if it cannot write to its circuit cache', () => {
    const cache = join(dir, 'unwritable/worker/artifacts/blobs');
    mkdirSync(cache, { recursive: true });
    // Permissions do not stop root, so put a file in the place of each subdirectory.
    for (let byte = 0; byte < 256; byte++) writeFileSync(join(cache, Buffer.of(byte).toString('hex')), '');
    assert.match(outcomeAfter('true', 'unwritable'), /^4 .*cannot store circuits.*data\.dir/s);
  });
});
