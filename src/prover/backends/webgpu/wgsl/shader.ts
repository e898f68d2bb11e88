/** Assembles a WGSL module from field arithmetic, bindings and a body. Bindings are numbered in declaration order. */
import { Q, R } from '../../../../common/core/index.ts';
import { type FieldName, type Limbs, WORDS } from './limbs.ts';

export interface BufferDeclaration {
  readonly name: string;
  /** WGSL type, such as `array<Words>` or `array<u32>`. */
  readonly type: string;
  /** Whether the shader may write to the buffer. Default false. */
  readonly writable?: boolean;
}

export interface ShaderParts {
  /** Identifies the shader in progress messages and errors, such as `msm-accumulate-g2`. */
  readonly name: string;
  readonly field?: readonly [FieldName, Limbs];
  readonly buffers: readonly BufferDeclaration[];
  /**
   * Names of u32 uniforms, which `Work.numbers` supplies and the shader reads as `numbers.<name>`. They follow `first`
   * and `end`, the range of threads that one dispatch runs.
   */
  readonly numbers?: readonly string[];
  /** Functions, and the entry point `main`. See `forEachThread`. */
  readonly body: string;
}

export interface Shader {
  readonly name: string;
  readonly source: string;
  readonly buffers: readonly BufferDeclaration[];
}

/** Fr has no formulas whose ranges are checked, so each of its operations returns a small element. */
const FR_OPERATIONS = `fn fr_mul(a: F, b: F) -> F { return fr_product(a, b, F()); }
fn fr_add(a: F, b: F) -> F { return fr_settle(fr_plus(a, b)); }
fn fr_sub(a: F, b: F) -> F { return fr_settle(fr_minus(a, b)); }`;

const fieldSource = (name: FieldName, limbs: Limbs): string =>
  `${limbs.types}\n${name === 'fr' ? `${limbs.field(name, R)}\n${FR_OPERATIONS}` : limbs.field(name, Q)}`;

export function shader({ name, field, buffers, numbers = [], body }: ShaderParts): Shader {
  const declared = buffers.map(
    ({ name, type, writable }, i) =>
      `@group(0) @binding(${i}) var<storage, ${writable ? 'read_write' : 'read'}> ${name}: ${type};`,
  );
  const source = `${WORDS}
${field ? fieldSource(...field) : ''}
${declared.join('\n')}
struct Numbers { ${['first', 'end', ...numbers].map((name) => `${name}: u32`).join(', ')} }
@group(0) @binding(${buffers.length}) var<uniform> numbers: Numbers;
${body}
`;
  return { name, source, buffers };
}

/** Generates an entry point that runs `body` once for each thread, whose index is `i`. */
export const forEachThread = (body: string): string =>
  `@compute @workgroup_size(64) fn main(@builtin(global_invocation_id) id: vec3u, @builtin(num_workgroups) groups: vec3u) {
  let i = numbers.first + id.x + id.y * groups.x * 64u;
  if (i >= numbers.end) { return; }
${body}
}`;
