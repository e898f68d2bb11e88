/** The witness calculator in Node.js. calculator.ts has the part that also runs in browsers. */
import { sha256Hex } from '../../common/node/index.ts';
import type { WitnessLimits } from '../types.ts';
import { PortableCalculator } from './calculator.ts';
import { collectGarbage, withDeadline } from './node-host.ts';

export { type RunOptions, readCalculator, requireSameCircuit } from './calculator.ts';

export class WitnessCalculator extends PortableCalculator {
  /** With `limits`, the constructor and every method can also throw `witness_timeout` or `witness_memory_exceeded`. */
  constructor(wasm: Uint8Array, limits?: WitnessLimits, { rewrite = true } = {}) {
    super(wasm, {
      sha256Hex: rewrite ? sha256Hex : undefined,
      limits: limits && { memoryBytes: limits.memoryBytes, withDeadline: (run) => withDeadline(limits.timeoutMs, run) },
      collectGarbage,
    });
  }
}
