/** Validates every shader, with both limb sizes, on Dawn's null backend. No GPU is required. */

import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { create, globals } from 'webgpu';
import { Gpu, productsShader } from '../../../../src/prover/backends/webgpu/device/index.ts';
import { fq2ProductsShader, knownAnswerShader } from '../../../../src/prover/backends/webgpu/device/known-answers.ts';
import { digitsShader, scanShader } from '../../../../src/prover/backends/webgpu/wgsl/digits.ts';
import { productSource } from '../../../../src/prover/backends/webgpu/wgsl/field.ts';
import { type LimbBits, type Shader, shader } from '../../../../src/prover/backends/webgpu/wgsl/index.ts';
import { machineSource } from '../../../../src/prover/backends/webgpu/wgsl/machine.ts';
import { accumulateShader, collectShader, combineShader } from '../../../../src/prover/backends/webgpu/wgsl/msm.ts';
import {
  affineShader,
  denominatorsShader,
  enterShader,
  inversesShader,
} from '../../../../src/prover/backends/webgpu/wgsl/multiples.ts';
import { tableShader, transformShader } from '../../../../src/prover/backends/webgpu/wgsl/ntt.ts';
import { rowsShader, scalarsShader } from '../../../../src/prover/backends/webgpu/wgsl/qap.ts';

const shadersOf = (bits: LimbBits): Shader[] => [
  productsShader(bits),
  knownAnswerShader('fr', bits),
  knownAnswerShader('fq', bits),
  fq2ProductsShader(bits),
  ...(['g1', 'g2'] as const).flatMap((group) => [
    enterShader(group, bits),
    denominatorsShader(group, bits),
    inversesShader(group, bits),
    affineShader(group, bits),
    accumulateShader(group, bits),
    combineShader(group, bits),
    collectShader(group, bits),
  ]),
  digitsShader(),
  scanShader(),
  transformShader(bits),
  tableShader(bits),
  ...(['folded', 'odd'] as const).flatMap((kind) => [rowsShader(bits, kind), scalarsShader(bits, kind)]),
];

describe('shaders', () => {
  let gpu: Gpu;
  const dawn = create(['backend=null']);
  before(async () => {
    Object.assign(globalThis, globals);
    // A compatibility adapter has the lowest limits and the strictest rules of those that the backend accepts.
    gpu = await Gpu.open({ requestAdapter: () => dawn.requestAdapter({ featureLevel: 'compatibility' }) } as GPU);
  });
  // This also keeps `dawn` from being collected while it has a device.
  after(() => gpu.close().then(() => dawn));

  for (const bits of [13, 32] as const) {
    for (const shader of shadersOf(bits)) {
      it(`the shader ${shader.name} compiles with ${bits}-bit limbs and passes the lint check`, async () => {
        assert.deepEqual(lintShader(shader.source), []);
        await gpu.kernel(shader);
      });
    }
  }

  const written = (body: string) => shader({ name: 'written', limbBits: 32, fields: ['fr'], buffers: [], body });

  it('a WGSL compilation error includes its line number', async () => {
    const wrong = written('@compute @workgroup_size(1) fn main() { let x: u32 = 1.5; }');
    await assert.rejects(gpu.kernel(wrong), /shader compilation failed at line \d+: /);
  });

  it('lintShader reports a var without an initialiser', () => {
    assert.deepEqual(lintShader('fn f() {\n  var x = 0u; var y: u32;\n}'), ['line 2: var y: u32; has no initialiser']);
    assert.deepEqual(lintShader('var<storage, read> a: array<u32>;\n// var x;\nvar x: u32 = 1u;'), []);
  });
});

describe('shader generators', () => {
  it('a sum of three products is rejected, because it can overflow with either limb size', () => {
    assert.throws(() => productSource('f', 'fq', 13, 3), /a column of 3 products can exceed 32 bits/);
    assert.throws(() => productSource('f', 'fq', 32, 3), /a sum of 3 products can exceed 256 bits/);
  });

  it('a jump to an earlier program, or to the start of its own, is rejected', () => {
    const jumping = (target: string): string =>
      machineSource({
        registers: ['a'],
        programs: { FIRST: ['a = [0]'], SECOND: ['a = a * a ? jump'], THIRD: ['[0] = a'] },
        jumps: { jump: `next = select(END, ${target}, at.w == 1u);` },
        load: 'Coordinate()',
        store: '',
      });
    assert.throws(() => jumping('FIRST'), /backward jump to FIRST: a = a \* a \? jump/);
    assert.throws(() => jumping('SECOND'), /backward jump to SECOND/);
    assert.doesNotThrow(() => jumping('THIRD'));
  });
});

/**
 * Returns a message for each local `var` without an initialiser. WGSL specifies zero initialisation, but on Vulkan such
 * a variable in a loop can keep its value from the previous iteration.
 */
function lintShader(source: string): string[] {
  const problems: string[] = [];
  for (const [i, line] of source.split('\n').entries()) {
    for (const [text] of line.replace(/\/\/.*/, '').matchAll(/\bvar\s+\w+\s*(:[^=;]*)?;/g)) {
      problems.push(`line ${i + 1}: ${text} has no initialiser`);
    }
  }
  return problems;
}
