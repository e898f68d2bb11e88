/** Hashes with circomlibjs, then prints the loaded native addons as JSON. */
import { poseidon2 } from '../../../src/prover/index.ts';

(await poseidon2())(1n, 2n);
const { sharedObjects } = process.report.getReport() as unknown as { sharedObjects: string[] };
process.stdout.write(JSON.stringify(sharedObjects.filter((path) => path.endsWith('.node'))));
