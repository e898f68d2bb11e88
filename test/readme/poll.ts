/** Runs the commands of the Semaphore tutorial, and operates its page. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Page } from 'playwright-core';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import type { Application } from '../package/application.ts';
import type { Anvil } from '../support/anvil.ts';
import { send, TestProcess } from '../support/network/process.ts';
import { blocksOf } from './blocks.ts';

export const TUTORIAL_COMMANDS = blocksOf(
  readFileSync(join(PACKAGE_ROOT, 'examples/semaphore/README.md'), 'utf8'),
  'sh',
);

/** Runs `commands` in one shell, in a prepared directory with a running network. The last one serves the page. */
export async function startPoll(app: Application, chain: Anvil, commands = TUTORIAL_COMMANDS) {
  const env = { ...process.env, PATH: `${app.path('node_modules/.bin')}:${process.env.PATH}`, ETH_RPC_URL: chain.url };
  // The server is a descendant of the shell, so they get a process group of their own.
  const options = { command: 'setsid', cwd: app.directory, env };
  const shell = new TestProcess('the tutorial', ['sh', '-ec', commands.join('')], options);
  const stop = (): void => send(-shell.pid, 'SIGKILL');
  process.once('exit', stop);
  const url = await new Promise<string>((resolve, reject) => {
    shell.child.stdout?.on('data', () => {
      const printed = /^Open (\S+)\n/m.exec(shell.stdout)?.[1];
      if (printed !== undefined) resolve(printed);
    });
    void shell.closed.then(() => reject(shell.failure('did not serve the page')));
  });
  const keyOf = (name: string): string =>
    new RegExp(`^${name},(.+)$`, 'm').exec(readFileSync(app.path('members.csv'), 'utf8'))?.[1] ?? '';
  return { url, keyOf, stop };
}

/** Waits until the page is idle, and returns its message. */
export async function outcome(page: Page): Promise<string> {
  await page.locator('progress').waitFor({ state: 'hidden', timeout: 120_000 });
  return await page.getByRole('status').innerText();
}

/** Fills in and submits the form, and returns the page's answer. */
export async function vote(page: Page, key: string, choice: 'Yes' | 'No' = 'Yes'): Promise<string> {
  await page.getByLabel(choice, { exact: true }).check();
  await page.getByLabel('Your Semaphore private key').fill(key);
  await page.getByRole('button', { name: 'Vote' }).click({ timeout: 120_000 });
  return await outcome(page);
}
