/** Runs scripts/build.mjs on a small project. Each test continues from the state that the one before has left. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { cpSync, existsSync, mkdirSync, readFileSync, realpathSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { describe, it } from 'node:test';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const root = realpathSync(temporaryDirectory('build'));
const read = (path: string): string => readFileSync(join(root, path), 'utf8');

function write(path: string, text: string): void {
  mkdirSync(dirname(join(root, path)), { recursive: true });
  writeFileSync(join(root, path), text);
}

/** Builds as every npm script does, or with `retryAddon` as `npm run build` does. The stand-in generator runs `CC`. */
function build(expectedStatus = 0, { retryAddon = false, CC = 'true', CI = '' } = {}): string {
  const program = `await (await import('./scripts/build.mjs')).build({ retryAddon: ${retryAddon} });`;
  const options = { cwd: root, encoding: 'utf8', env: { ...process.env, CC, CI } } as const;
  const { status, stderr } = spawnSync(process.execPath, ['--input-type=module', '--eval', program], options);
  assert.equal(status, expectedStatus, stderr);
  return stderr;
}

for (const path of ['scripts/build.mjs', 'package.json', 'package-lock.json', 'tsconfig.json', 'tsconfig.build.json']) {
  cpSync(join(PACKAGE_ROOT, path), join(root, path));
}
symlinkSync(join(PACKAGE_ROOT, 'node_modules'), join(root, 'node_modules'));
write(
  'scripts/bundle.mjs',
  `import { cpSync } from 'node:fs';
  export const bundle = (root, step) => step('copy', () => {
    console.error('Bundling...');
    cpSync('dist/src/bundled.js', 'dist/bundles/copy.js');
    return { inputs: ['dist/src/bundled.js'], outputs: ['dist/bundles/copy.js'] };
  });`,
);
write(
  'kernels/native/build.ts',
  `import { execFileSync } from 'node:child_process';
  import { mkdirSync, writeFileSync } from 'node:fs';
  import { dirname } from 'node:path';
  import { limbs } from '../../src/limbs.ts';
  export function buildAddon(output: string): void {
    mkdirSync(dirname(output), { recursive: true });
    writeFileSync(output, String(limbs));
    execFileSync(String(process.env.CC));
  }`,
);
write('src/limbs.ts', 'export const limbs = 1;');
write('src/bundled.ts', 'export const a = 1;');
write('src/other.ts', 'export const b = 1;');
write('src/asset.sql', 'SELECT 1');
write('src/common/value.ts', 'export const value = 1;');
write('src/client/index.ts', "import { value } from '../common/value.ts'; export const values = [value];");
build();

it('the build does nothing if no source has changed', () => {
  assert.equal(build(), '');
});

it('the build compiles an edited module, and removes the output of a deleted file, without repeating other steps', () => {
  assert.equal(read('dist/src/asset.sql'), 'SELECT 1');
  write('src/other.ts', 'export const b = 2;');
  rmSync(join(root, 'src/asset.sql'));
  assert.equal(build(), 'Building...\n');
  assert.match(read('dist/src/other.js'), /b = 2/);
  assert.ok(!existsSync(join(root, 'dist/src/asset.sql')));
});

it('the build updates the bundles and the inferred declarations that depend on an edited module', () => {
  write('src/bundled.ts', 'export const a = 2;');
  write('src/common/value.ts', "export const value = 'text';");
  build();
  assert.match(read('dist/bundles/copy.js'), /a = 2/);
  assert.match(read('dist/bundles/types/client/index.d.ts'), /values: string\[\]/);
});

it('the build replaces deleted outputs', () => {
  const outputs = ['dist/src/other.js', 'dist/bundles/copy.js'].map((path) => join(root, path));
  for (const path of outputs) rmSync(path);
  build();
  assert.ok(outputs.every(existsSync));
});

it('a failed build leaves nothing behind when the edit is undone', () => {
  const original = read('src/other.ts');
  write('src/other.ts', 'export const b = 3; }');
  assert.match(build(1), /src\/other\.ts.*error/);
  write('src/other.ts', original);
  build();
  assert.match(read('dist/src/other.js'), /b = 2/);
});

describe('the addon', { skip: process.platform !== 'linux' || process.arch !== 'x64' }, () => {
  const ADDON = 'dist/src/prover/kernels/binaries/native.node';

  it('without a compiler, the build removes an outdated addon and says so once, and a retry adds it', () => {
    assert.equal(read(ADDON), '1');
    write('src/limbs.ts', 'export const limbs = 2;');
    assert.match(build(0, { CC: 'absent', CI: 'true' }), /addon was not built: the C compiler "absent" was not found/);
    assert.ok(!existsSync(join(root, ADDON)));
    assert.equal(build(0, { CC: 'absent' }), '');
    assert.equal(build(0, { retryAddon: true }), 'Building...\n');
    assert.equal(read(ADDON), '2');
  });

  it('a failed compilation leaves no addon, and is an error only in CI', () => {
    rmSync(join(root, ADDON));
    assert.match(build(1, { CC: 'false', CI: 'true' }), /Command failed: false/);
    assert.match(build(0, { CC: 'false' }), /addon was not built: its compilation failed.*\nCommand failed: false/);
    assert.ok(!existsSync(join(root, ADDON)));
  });
});

it('the build fails every time while a bundle needs a deleted module', () => {
  rmSync(join(root, 'src/bundled.ts'));
  for (const output of [build(1), build(1)]) assert.match(output, /ENOENT.*bundled\.js/);
});
