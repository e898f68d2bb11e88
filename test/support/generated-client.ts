/** Generates a TypeScript client from a gateway's OpenAPI document with oazapfts, and runs a program that uses it. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { temporaryDirectory } from './temporary-directory.ts';

/**
 * Checks the types of `program`, runs it and resolves to its output. The program can use the generated module as `api`,
 * and `ok`, which unwraps a successful response. Rejects if a step fails or prints a warning.
 */
export async function runWithGeneratedClient(url: string, program: string): Promise<string> {
  const cwd = temporaryDirectory('generated-client');
  const run = (command: string, ...args: string[]): string => {
    const { status, stdout, stderr } = spawnSync(join('node_modules/.bin', command), args, { cwd, encoding: 'utf8' });
    assert.deepEqual([status, stderr], [0, ''], `${command}: ${stdout}${stderr}`);
    return stdout;
  };
  symlinkSync(join(PACKAGE_ROOT, 'node_modules'), join(cwd, 'node_modules'));
  writeFileSync(join(cwd, 'openapi.json'), await (await fetch(`${url}/openapi.json`)).text());
  writeFileSync(
    join(cwd, 'main.mts'),
    `import { ok } from '@oazapfts/runtime';
     import * as api from './api.mjs';
     api.defaults.baseUrl = '${url}';
     ${program}`,
  );
  assert.equal(run('oazapfts', 'openapi.json', 'api.mts'), '');
  run('tsc', '--noEmit', '--strict', '--skipLibCheck', '--module', 'preserve', '--target', 'es2022', 'main.mts');
  return run('tsx', 'main.mts');
}
