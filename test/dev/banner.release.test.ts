/** Runs the examples that `zkraft dev` and `zkraft cluster up` print, on networks without keys of the default depth. */

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { it, type TestContext } from 'node:test';
import { promisify } from 'node:util';
import { FREE_PORTS, MAIN, start } from '../support/cli.ts';
import { freePorts } from '../support/free-port.ts';
import { until } from '../support/polling.ts';
import { removePrivatePostgres } from '../support/remove-postgres.ts';
import { putMerkleKeys } from '../support/shared-keys.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const cwd = temporaryDirectory('banner');

/** Starts a network in `dir`, runs the first example of its banner in a shell, and returns the example's output. */
async function runExample(t: TestContext, dir: string, args: readonly string[]): Promise<string> {
  await putMerkleKeys(join(dir, 'artifacts'), [4]);
  const network = start([...args, '--depths', '4']);
  t.after(async () => {
    await network.stop();
    await removePrivatePostgres(join(dir, 'postgres'));
  });
  await until(() => network.hasExited || network.stdout.includes('Press Ctrl-C'));
  const example = /is in a tree:\n\n(.+?)\n\n/s.exec(network.stdout)?.[1] ?? assert.fail(network.tail());
  const script = `zkraft() { "${process.execPath}" "${MAIN}" "$@" --json; }\n${example}`;
  return (await promisify(execFile)('sh', ['-c', script], { cwd })).stdout;
}

it('the example of zkraft cluster up --depths 4 gives a proof', async (t) => {
  const dir = join(cwd, 'cluster');
  const size = `--coordinators 1 --workers 1 --first-port ${await freePorts(80)}`;
  assert.match(await runExample(t, dir, ['cluster', 'up', '--dir', dir, ...size.split(' ')]), /"completed"/);
});

it('the example of zkraft dev --depths 4 submits a task', async (t) => {
  const dir = join(cwd, 'dev');
  assert.match(await runExample(t, dir, ['dev', '--data-dir', dir, ...FREE_PORTS]), /"task_id"/);
});
