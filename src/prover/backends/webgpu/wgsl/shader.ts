/** Assembles a WGSL module from field arithmetic, bindings and a body. Bindings are numbered in declaration order. */
import { commonSource, type FieldName, fieldSource } from './field.ts';
import type { LimbBits } from './limbs.ts';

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
  readonly limbBits: LimbBits;
  readonly fields: readonly FieldName[];
  readonly buffers: readonly BufferDeclaration[];
  /** Names of up to 16 u32 uniforms, which `Dispatch.numbers` supplies and the shader reads as `numbers.<name>`. */
  readonly numbers?: readonly string[];
  /** Functions and entry points. */
  readonly body: string;
}

export interface Shader {
  readonly name: string;
  readonly source: string;
  readonly buffers: readonly BufferDeclaration[];
  readonly numbers: readonly string[];
}

export function shader({ name, limbBits, fields, buffers, numbers = [], body }: ShaderParts): Shader {
  const declared = buffers.map(
    ({ name, type, writable }, i) =>
      `@group(0) @binding(${i}) var<storage, ${writable ? 'read_write' : 'read'}> ${name}: ${type};`,
  );
  const parts = [commonSource(limbBits), ...fields.map((field) => fieldSource(field, limbBits)), ...declared];
  if (numbers.length > 0) {
    parts.push(`struct Numbers { ${numbers.map((name) => `${name}: u32`).join(', ')} }`);
    parts.push(`@group(0) @binding(${buffers.length}) var<uniform> numbers: Numbers;`);
  }
  return { name, source: `${[...parts, body].join('\n')}\n`, buffers, numbers };
}
