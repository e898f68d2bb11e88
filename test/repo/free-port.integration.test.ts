import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { it } from 'node:test';
import { freePort, freePorts } from '../support/free-port.ts';

it('no two calls get the same test port, even in processes that search from the same place', async (t) => {
  t.mock.method(Math, 'random', () => 0);
  const [first, single] = await Promise.all([freePorts(3), freePort()]);
  const script = `Math.random = () => 0;
    const { freePort } = await import('${new URL('../support/free-port.js', import.meta.url)}');
    process.stdout.write(String(await freePort()));`;
  const other = Number(execFileSync(process.execPath, ['--input-type=module', '--eval', script]));
  assert.equal(new Set([first, first + 1, first + 2, single, other]).size, 5);
});
