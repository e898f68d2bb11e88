/** WGSL shader generators for BN254. See ../README.md. */
export type { FieldName } from './field.ts';
export { LIMB_FORMS, type LimbBits } from './limbs.ts';
export { type Shader, shader } from './shader.ts';
