/** Paths of the files of one benchmark circuit. All benchmarked provers read the same files. */
import { join } from 'node:path';

export type CircuitPaths = Readonly<Record<'zkey' | 'wasm' | 'input' | 'wtns' | 'verificationKey', string>>;

export const pathsIn = (directory: string): CircuitPaths => ({
  zkey: join(directory, 'circuit.zkey'),
  wasm: join(directory, 'circuit.wasm'),
  input: join(directory, 'input.json'),
  wtns: join(directory, 'witness.wtns'),
  verificationKey: join(directory, 'verification_key.json'),
});
