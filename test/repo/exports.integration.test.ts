import assert from 'node:assert/strict';
import { join } from 'node:path';
import { it } from 'node:test';
import { pathToFileURL } from 'node:url';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { read } from './source-tree.ts';

type Conditions = string | { readonly [condition: string]: Conditions };

const targetsOf = (entry: Conditions): string[] =>
  typeof entry === 'string' ? [entry] : Object.values(entry).flatMap(targetsOf);

/** Returns the names of the values that a built file exports. */
async function exportsOf(path: string): Promise<string[]> {
  // Only edge runtimes can load this bundle.
  if (path.endsWith('-edge.mjs')) return /^export \{([^}]*)\}/m.exec(read(path))?.[1]?.match(/\w+(?=,?$)/gm) ?? [];
  const module = await import(pathToFileURL(join(PACKAGE_ROOT, path)).href);
  return Object.keys(path.endsWith('.cjs') ? module.default : module);
}

const reference = read('docs/reference/sdk.md');

/** Returns the values in the index of an entry point's section. */
function documentedValues(entryPoint: string): string[] {
  const index = reference.split(`\n## ${entryPoint}\n`)[1]?.split('\n### ')[0] ?? '';
  const names = [...index.replaceAll(/\): .*/g, '').matchAll(/\[(\w+)/g)].map(([, name]) => name as string);
  return [...new Set(names)].filter((name) => !new RegExp(`^interface ${name}\\b`, 'm').test(reference));
}

// The small packages take their files from the same `exports`.
for (const [subpath, entry] of Object.entries<Conditions>(JSON.parse(read('package.json')).exports)) {
  if (/\.(wasm|json)$/.test(subpath)) continue;
  const entryPoint = `zkraft${subpath.slice(1)}`;

  it(`every build of ${entryPoint} exports exactly the values that the SDK reference documents`, async () => {
    const documented = [...documentedValues(entryPoint), ...(subpath === './snarkjs' ? ['default'] : [])].sort();
    for (const path of new Set(targetsOf(entry).filter((path) => !path.endsWith('.d.ts')))) {
      assert.deepEqual((await exportsOf(path)).sort(), documented, path);
    }
  });
}
