/** Tests how the webhook queue loads graphile-worker. The library reads files only once, so this needs its own process. */
import assert from 'node:assert/strict';
import { existsSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { silentLogger } from '../../src/common/logging/index.ts';
import { DeliveryQueue } from '../../src/store/notifications/queue.ts';

test('the queue does not execute a configuration file from a parent of the working directory', async (t) => {
  const shared = mkdtempSync(join(tmpdir(), 'zkraft-test-queue-'));
  const [marker, cwd, originalCwd] = [join(shared, 'executed'), join(shared, 'gateway'), process.cwd()];
  const script = `require('node:fs').writeFileSync(${JSON.stringify(marker)}, '');`;
  writeFileSync(join(shared, 'graphile-worker.config.cjs'), script);
  mkdirSync(cwd);
  process.chdir(cwd);
  const before = process.cwd();
  const queue = new DeliveryQueue(
    {} as never,
    { connectionString: 'postgres://zkraft@127.0.0.1:1/zkraft' },
    silentLogger,
  );
  t.after(async () => {
    process.chdir(originalCwd);
    rmSync(shared, { recursive: true });
    await queue.close();
  });
  await assert.rejects(queue.install(), { code: 'database_unavailable' });
  assert.equal(existsSync(marker), false);
  assert.equal(process.cwd(), before);
});
