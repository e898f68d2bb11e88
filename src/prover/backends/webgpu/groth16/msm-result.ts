/** Converts the GPU's results to the points from which a proof is made. */
import { viewOf } from '../../../../common/core/index.ts';
import type { G1Point, G2Point } from '../../../bn254/index.ts';
import { G1_BYTES, G2_BYTES, readG1Montgomery, readG2Montgomery } from '../../../formats/index.ts';
import type { PlainPoint } from '../../../msm/index.ts';
import type { WitnessMsms } from '../../wasm/index.ts';

/**
 * Decodes the three MSM points of one witness, or returns undefined if a coordinate is not below the field modulus.
 * Points that are not on the curve are detected later, when the proof is verified.
 */
export function readMsmResult(bytes: Uint8Array): WitnessMsms | undefined {
  const view = viewOf(bytes);
  const g1 = (at: number): PlainPoint | null | undefined => plainG1(readG1Montgomery(view, at));
  const a = g1(0);
  const c = g1(G1_BYTES + G2_BYTES);
  const b2 = plainG2(readG2Montgomery(view, G1_BYTES));
  if (a === undefined || b2 === undefined || c === undefined) return undefined;
  return { a, b2, c };
}

const plainG1 = (point: G1Point | undefined): PlainPoint | null | undefined => point && { x: [point.x], y: [point.y] };
const plainG2 = (point: G2Point | undefined): PlainPoint | null | undefined =>
  point && { x: [point.x.c0, point.x.c1], y: [point.y.c0, point.y.c1] };
