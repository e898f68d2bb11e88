/** Follows the instructions that `zkraft dev --auth-mode keys` prints. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { FREE_PORTS, MAIN, start } from './cli.ts';
import { until } from './polling.ts';
import { putMerkleKeys } from './shared-keys.ts';

/** Starts a network of depth 4, and checks that the printed commands create a key, prove a task and show the status. */
export async function proveAsPrinted(dataDir: string, databaseUrl?: string) {
  await putMerkleKeys(join(dataDir, 'artifacts'), [4]);
  const database = databaseUrl === undefined ? '--database=embedded' : `--database-url=${databaseUrl}`;
  const dev = start([
    'dev',
    '--auth-mode=keys',
    '--depths=4',
    '--threads=1',
    '--data-dir',
    dataDir,
    database,
    ...FREE_PORTS,
  ]);
  const printed = (pattern: RegExp): string => pattern.exec(dev.stdout)?.[1] ?? assert.fail(dev.tail());
  const shell = async (script: string, key: string): Promise<string> => {
    const prelude = `zkraft() { '${process.execPath}' '${MAIN}' "$@"; }`;
    const env = { PATH: process.env.PATH, XDG_CONFIG_HOME: '/nonexistent', ZKRAFT_API_KEY: key };
    return (await promisify(execFile)('sh', ['-ec', `${prelude}\n${script}`], { env })).stdout;
  };
  try {
    await until(() => dev.hasExited || dev.stdout.includes('Ctrl-C'));
    const create = printed(/need an API key.*\n\n([\s\S]*?)\n\n/).replace(' URL', ` '${databaseUrl}'`);
    const apiKey = await shell(`${create}\nprintf %s "$ZKRAFT_API_KEY"`, 'of-another-network');
    const { task_id } = JSON.parse(await shell(printed(/(curl .*\\\n.*)/), apiKey));
    const task = await shell(printed(/(curl .*TASK_ID.*)/).replace('TASK_ID', task_id), apiKey);
    assert.equal(JSON.parse(task).status, 'completed', task);
    await shell(printed(/(zkraft status.*)/), apiKey);
    return { url: printed(/gateway +(http\S+)/), apiKey, [Symbol.asyncDispose]: async () => void (await dev.stop()) };
  } catch (error) {
    await dev.stop();
    throw error;
  }
}
