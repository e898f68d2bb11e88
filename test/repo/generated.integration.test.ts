import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { fieldRoutinesSource } from '../../kernels/field-routines.ts';
import { generate, MODULES } from '../../kernels/tiers.ts';
import { API_TYPES_PATH, apiTypes } from '../../scripts/api-types.ts';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { filesUnder, read } from './source-tree.ts';

describe('the generated gRPC code', () => {
  it('the committed gRPC code matches the output of npm run gen', () => {
    const out = temporaryDirectory('gen');
    const template = join(out, 'buf.gen.yaml');
    writeFileSync(
      template,
      read('buf.gen.yaml').replace('out: src/common/rpc/gen', `out: ${out}/gen`).replace('clean: true\n', ''),
    );
    const { status, stderr } = spawnSync('npx', ['--no-install', 'buf', 'generate', '--template', template], {
      cwd: PACKAGE_ROOT,
      encoding: 'utf8',
    });
    assert.equal(status, 0, stderr);
    for (const path of filesUnder('src/common/rpc/gen')) {
      assert.ok(readFileSync(path.replace('src/common/rpc', out), 'utf8') === read(path), `${path} is stale`);
    }
    assert.ok(read('src/prover/witness/field-routines.ts') === fieldRoutinesSource(), 'field-routines.ts is stale');
  });
});

describe('the generated API types', () => {
  it('the committed types of the SDK match the output of npm run gen', async () => {
    assert.ok((await apiTypes()) === read(API_TYPES_PATH), `${API_TYPES_PATH} is stale`);
  });
});

describe('the generated kernels', () => {
  it('the committed WebAssembly kernels match the output of npm run gen:kernels', () => {
    for (const name of Object.keys(MODULES)) {
      const committed = readFileSync(join(PACKAGE_ROOT, `src/prover/kernels/binaries/${name}.wasm`));
      assert.ok(committed.equals(generate(name)), `${name}.wasm is stale`);
    }
  });
});
