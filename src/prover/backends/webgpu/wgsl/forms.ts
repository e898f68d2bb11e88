/** The forms in which the shaders can compute. They give the same results. ../groth16/tuning.ts chooses one. */
import type { Limbs } from './limbs.ts';
import { NARROW_LIMBS } from './narrow-limbs.ts';
import { WIDE_LIMBS } from './wide-limbs.ts';

export interface Form {
  readonly limbs: Limbs;
  /** Whether the curve formulas run on the interpreter, which compiles quickly, instead of being straight-line code. */
  readonly isInterpreted: boolean;
}

export const FORMS = {
  wide: { limbs: WIDE_LIMBS, isInterpreted: false },
  narrow: { limbs: NARROW_LIMBS, isInterpreted: false },
  interpreted: { limbs: NARROW_LIMBS, isInterpreted: true },
} as const satisfies Readonly<Record<string, Form>>;

export type FormName = keyof typeof FORMS;
export const FORM_NAMES = Object.keys(FORMS) as readonly FormName[];
