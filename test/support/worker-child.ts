/**
 * A worker process with a fake prover. Usage: `worker-child.js ID COORDINATOR`.
 *
 * The SIGTERM handler closes the worker without forcing an exit, so the process ends only if the worker leaves no open
 * handles.
 */
import { startTestWorker } from './worker-fixtures.ts';

const [id = '', coordinator = ''] = process.argv.slice(2);
const worker = await startTestWorker({ id, coordinatorAddresses: [coordinator], httpPort: 0 });
process.once('SIGTERM', () => void worker.close());
