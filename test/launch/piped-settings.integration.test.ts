/** Tests the settings whose files are pipes, as with `--config <(COMMAND)`. See `SOCKET_STAT` for what can go wrong. */
import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { realpathSync, statSync, symlinkSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { it } from 'node:test';
import { rootCertificates } from 'node:tls';
import { loadConfig } from '../../src/config/index.ts';
import { readCertificates } from '../../src/launch/tls.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const readCaFile = (file: string) => readCertificates(loadConfig({ flags: { 'tls-ca-file': file } }), 'tls.ca_file');
const assertRefused = (file: string) =>
  assert.throws(() => loadConfig({ file }), { field: 'config', message: /is a pipe/ });
const assertSecretRefused = (file: string) =>
  assert.throws(() => loadConfig({ env: { ZKRAFT_DATABASE_URL_FILE: file } }), {
    field: 'ZKRAFT_DATABASE_URL',
    message: /is a pipe/,
  });

for (const [outcome, text, read] of [
  ['a configuration file is refused', 'server: { port: 1 }', assertRefused],
  ['a secret is refused', 'postgres://127.0.0.1/other', assertSecretRefused],
  ['a certificate is read', rootCertificates[0] as string, readCaFile],
] as const) {
  it(`from a pipe, ${outcome}, and Node still resolves linked packages such as those of pnpm`, (t) => {
    const dir = realpathSync(temporaryDirectory('piped'));
    const { resolve } = createRequire(join(dir, 'main.js'));
    writeFileSync(join(dir, 'target.js'), '');
    for (const name of ['before.js', 'after.js']) symlinkSync('target.js', join(dir, name));
    const pipe = join(dir, 'pipe');
    execFileSync('mkfifo', [pipe]);
    const writer = spawn('sh', ['-c', 'echo "$1" > "$0"', pipe, text], { stdio: 'ignore' });
    t.after(() => writer.kill());
    // Replace the result that an earlier test may have left in Node's shared array.
    statSync(dir);
    assert.equal(resolve('./before.js'), join(dir, 'target.js'));
    read(pipe);
    assert.equal(resolve('./after.js'), join(dir, 'target.js'));
  });
}
