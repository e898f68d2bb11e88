/** Commands that cannot do what was asked, and must therefore not exit with 0. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { existsSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { type TestContext, test } from 'node:test';
import { callCli, start } from '../support/cli.ts';
import { listen } from '../support/listen.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const dir = temporaryDirectory('exit-codes');
for (const [name, text] of Object.entries({ empty: '', zeros: '0\n0\n', 'none.json': '[]' })) {
  writeFileSync(join(dir, name), text);
}
const run = (line: string) => callCli(line.split(' '), {}, dir);

/** Starts a healthy gateway that refuses every request whose last word is not in `bodies`. */
async function startGateway(t: TestContext) {
  const bodies = new Map<string, object>([
    ['health', { can_prove: true, problems: [] }],
    ['identity', { authentication: 'keys', owner: 'a', scopes: ['submit'], is_admin: false }],
  ]);
  const server = createServer((request, response) => {
    const body = bodies.get(/(\w+)(\?|$)/.exec(request.url ?? '')?.[1] ?? '');
    response.writeHead(body ? 200 : 403, { 'content-type': 'application/json' });
    response.end(JSON.stringify({ success: body !== undefined, ...body }));
  });
  t.after(() => server.close());
  const { url } = await listen(server);
  return { bodies, url };
}

test('a command that has nothing to prove or change fails, and writes nothing', async () => {
  for (const [line, code] of [
    ['prove --leaves zeros --indices all --depth 4 --out result', 'invalid_leaves'],
    ['trees prove --depth 4 --append empty --out result', 'file_invalid'],
    ['trees prove --depth 4 --changes none.json --out result', 'file_invalid'],
    ['setup --depth 4 --data-dir result --url http://127.0.0.1:1', 'usage'],
    ['webhooks update ID --url http://127.0.0.1:1', 'usage'],
  ] as const) {
    const finished = await run(`${line} --json`);
    assert.deepEqual([finished.code, Object(finished.json().error).code], [2, code], line);
    assert.ok(!existsSync(join(dir, 'result')), line);
  }
});

test('an empty file of leaves has a root, with a warning', async () => {
  const { code, stderr } = await run('trees root --leaves empty');
  assert.equal(code, 0);
  assert.match(stderr, /^Warning: --leaves empty/);
});

test('status --from fails if the key may not read the usage', async (t) => {
  const { url } = await startGateway(t);
  assert.equal((await run(`status --url ${url}`)).code, 0);
  assert.notEqual((await run(`status --url ${url} --from 2026-01-01`)).code, 0);
});

test('status --watch exits with 4 if its last reading failed', { skip: process.platform === 'win32' }, async (t) => {
  const { bodies, url } = await startGateway(t);
  const { child } = start(['status', '--watch', '--interval', '1s', '--json', '--url', url]);
  const exited = once(child, 'exit');
  for await (const line of createInterface({ input: child.stdout as NodeJS.ReadableStream })) {
    if (JSON.parse(line).success) bodies.delete('identity');
    else child.kill('SIGINT');
  }
  assert.deepEqual([bodies.size, await exited], [1, [4, null]]);
});
