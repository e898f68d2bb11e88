/** WGSL shader generators for BN254. See ../README.md. */
export { type FieldName, literal } from './field.ts';
export { each, hex, LIMB_FORMS, type LimbBits, type LimbForm, limbsOf } from './limbs.ts';
export { hashesShader, hashParameters } from './poseidon.ts';
export { type BufferDeclaration, lintShader, type Shader, type ShaderParts, shader } from './shader.ts';
