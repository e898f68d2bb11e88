/** WGSL shader generators for BN254. See ../README.md. */
export { FORM_NAMES, FORMS, type Form, type FormName } from './forms.ts';
export type { Limbs } from './limbs.ts';
export type { Shader } from './shader.ts';
