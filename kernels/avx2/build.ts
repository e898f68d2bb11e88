/** Compiles the Node-API addon of the `avx2` tier from addon.c and the generated assembly. */
import { spawnSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { generateAvx2 } from './kernels.ts';

const FLAGS = [
  ...['-std=gnu11', '-O2', '-Wall', '-fno-strict-aliasing', '-fvisibility=hidden', '-shared', '-fPIC'],
  // The addon calls only Node-API functions, so that one binary loads with any version of glibc or musl.
  ...['-nostdlib', '-fno-builtin', '-fno-stack-protector', '-Wl,-z,now,-z,relro'],
];

/**
 * Writes the addon to the path `output`, using the compiler `$CC` or `cc`. Throws an error with the compiler's messages
 * on failure. Tests pass `edit`, which changes the C source.
 */
export function buildAddon(output: string, edit = (source: string): string => source): void {
  const { assembly, header } = generateAvx2();
  const { include_dir } = createRequire(import.meta.url)('node-api-headers') as { include_dir: string };
  const source = edit(readFileSync(new URL('addon.c', import.meta.url), 'utf8'));
  const cwd = mkdtempSync(join(tmpdir(), 'zkraft-addon-'));
  try {
    for (const [name, text] of Object.entries({ 'addon.c': source, 'kernels.s': assembly, 'kernels.h': header }))
      writeFileSync(join(cwd, name), text);
    const [compiler = '', ...options] = (process.env.CC || 'cc').trim().split(/\s+/);
    const args = [...options, ...FLAGS, '-I', include_dir, 'addon.c', 'kernels.s', '-o', resolve(output)];
    const { status, stderr, error } = spawnSync(compiler, args, { cwd, encoding: 'utf8' });
    if (status !== 0) throw new Error(`${compiler} failed to build the avx2 addon: ${error?.message ?? stderr}`);
  } finally {
    rmSync(cwd, { recursive: true });
  }
}
