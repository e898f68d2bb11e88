/** Compiles the Node-API addon of the native tiers from addon.c and the generated assembly. */
import { spawnSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { NATIVE_TIERS } from '../../src/prover/node/addon.ts';
import { generateNative } from './kernels.ts';

const FLAGS = [
  ...['-std=gnu11', '-O2', '-Wall', '-fno-strict-aliasing', '-fvisibility=hidden', '-shared', '-fPIC'],
  // `$CC` may enable more instructions, but only the functions that addon.c marks may use them.
  ...['-march=x86-64', '-mno-sse3'],
  // The addon calls only Node-API functions, so that one binary loads with any version of glibc or musl.
  ...['-nostdlib', '-fno-builtin', '-fno-stack-protector', '-Wl,-z,now,-z,relro'],
];

/**
 * Writes the addon to the path `output`, using the compiler `$CC` or `cc`. Throws an error with the compiler's messages
 * on failure. Tests pass `edit`, which changes the C source.
 */
export function buildAddon(output: string, edit = (source: string): string => source): void {
  const { include_dir } = createRequire(import.meta.url)('node-api-headers') as { include_dir: string };
  const source = edit(readFileSync(new URL('addon.c', import.meta.url), 'utf8'));
  const cwd = mkdtempSync(join(tmpdir(), 'zkraft-addon-'));
  try {
    writeFileSync(join(cwd, 'addon.c'), source);
    for (const tier of NATIVE_TIERS) {
      const { assembly, header } = generateNative(tier);
      writeFileSync(join(cwd, `${tier}.s`), assembly);
      writeFileSync(join(cwd, `${tier}.c`), `${header}#include "addon.c"\n`);
    }
    const inputs = NATIVE_TIERS.flatMap((tier) => [`${tier}.c`, `${tier}.s`]);
    const [compiler = '', ...options] = (process.env.CC || 'cc').trim().split(/\s+/);
    const args = [...options, ...FLAGS, '-I', include_dir, ...inputs, '-o', resolve(output)];
    const { status, stderr, error } = spawnSync(compiler, args, { cwd, encoding: 'utf8' });
    if (status !== 0) throw new Error(`${compiler} failed to build the native addon: ${error?.message ?? stderr}`);
  } finally {
    rmSync(cwd, { recursive: true });
  }
}
