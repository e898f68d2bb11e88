/**
 * A child process that runs one simulation for each seed that its parent sends. An uncaught error crashes the process,
 * and the parent reports the crash as a violation of the `no-fault` invariant.
 */
import type { ProfileName } from './profile.ts';
import { type SimulationResult, simulate } from './run.ts';

interface Request {
  readonly seed: number;
  readonly ticks: number;
  readonly profile: ProfileName;
}

process.on('message', (request: Request) => {
  void simulate(request).then((result: SimulationResult) => process.send?.(result));
});
process.on('disconnect', () => process.exit(0));
