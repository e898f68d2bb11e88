/** Validates every shader, in every form, on Dawn's null backend. No GPU is required. */

import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { create, globals } from 'webgpu';
import { Gpu } from '../../../../src/prover/backends/webgpu/device/index.ts';
import { knownAnswerShader } from '../../../../src/prover/backends/webgpu/device/known-answers.ts';
import { digitsShader, scanShader } from '../../../../src/prover/backends/webgpu/wgsl/digits.ts';
import { FORMS, type Form, type Shader } from '../../../../src/prover/backends/webgpu/wgsl/index.ts';
import { accumulateShader, combineShader } from '../../../../src/prover/backends/webgpu/wgsl/msm.ts';
import { multiplesShader } from '../../../../src/prover/backends/webgpu/wgsl/multiples.ts';
import { tableShader, transformShader } from '../../../../src/prover/backends/webgpu/wgsl/ntt.ts';
import { rowsShader, scalarsShader } from '../../../../src/prover/backends/webgpu/wgsl/qap.ts';
import { shader } from '../../../../src/prover/backends/webgpu/wgsl/shader.ts';

const shadersOf = (form: Form, { limbs } = form): Shader[] => [
  knownAnswerShader('fr', limbs),
  ...(['g1', 'g2'] as const).flatMap((group) => [
    knownAnswerShader(group, limbs),
    multiplesShader(group, limbs),
    accumulateShader(group, form),
    combineShader(group, form),
  ]),
  digitsShader(),
  scanShader(),
  transformShader(limbs),
  tableShader(limbs),
  ...(['folded', 'odd'] as const).flatMap((kind) => [rowsShader(limbs, kind), scalarsShader(limbs, kind)]),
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

  for (const [name, form] of Object.entries(FORMS)) {
    for (const shader of shadersOf(form)) {
      it(`the shader ${shader.name} compiles in the ${name} form and passes the lint check`, async () => {
        assert.deepEqual(lintShader(shader.source), []);
        await gpu.kernel(shader);
      });
    }
  }

  const written = (body: string) => shader({ name: 'written', buffers: [], body });

  it('a WGSL compilation error includes its line number', async () => {
    const wrong = written('@compute @workgroup_size(1) fn main() { let x: u32 = 1.5; }');
    await assert.rejects(
      gpu.operation(() => gpu.kernel(wrong)),
      /cannot compile the shader written .*shader compilation failed at line \d+: /,
    );
  });

  it('lintShader reports a var without an initialiser', () => {
    assert.deepEqual(lintShader('fn f() {\n  var x = 0u; var y: u32;\n}'), ['line 2: var y: u32; has no initialiser']);
    assert.deepEqual(lintShader('var<storage, read> a: array<u32>;\n// var x;\nvar x: u32 = 1u;'), []);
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
