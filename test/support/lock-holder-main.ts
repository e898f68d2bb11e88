/**
 * A process that competes for a lock: `node lock-holder-main.js DIR LOCK`. It prints a line when it holds the lock,
 * releases the lock when it reads a line, and competes again. It exits at the end of its input.
 */
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { systemCodeOf } from '../../src/common/core/errors.ts';
import { lockDir } from '../../src/common/node/dir-lock.ts';

const [dir = '', file = ''] = process.argv.slice(2);
process.stdin.on('end', () => process.exit()).resume();
for (; ; await sleep(Math.random() * 40)) {
  const lock = await lockDir(dir, { file, field: 'dir', code: 'internal' }).catch((error) => {
    if (systemCodeOf(error) !== 'already_running') throw error;
  });
  if (lock === undefined) continue;
  process.stdout.write('held\n');
  await once(process.stdin, 'data');
  lock.check();
  lock.release();
}
