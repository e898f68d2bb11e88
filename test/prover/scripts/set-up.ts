/** Usage: set-up.js ARTIFACTS_DIR. Sets up a small precompiled circuit and prints the outcome as JSON. */
import { openDirectoryArtifacts, setUpCircuit } from '../../../src/prover/index.ts';
import { cachedCompile, SQUARE_CIRCUIT } from '../../support/compiled-circuits.ts';

const artifacts = await openDirectoryArtifacts(process.argv[2] ?? '');
const source = await cachedCompile(SQUARE_CIRCUIT);
const { created, digest } = await setUpCircuit({ circuitId: 'concurrent', source, artifacts, threads: 0 });
process.stdout.write(JSON.stringify({ created, digest }));
