import { spawnSync } from 'node:child_process';

/** Returns the `skip` option of a test that runs these programs. */
export function skipWithout(...programs: string[]): string | false {
  const missing = programs.find((program) => spawnSync(program, ['--version']).status !== 0);
  return missing !== undefined && `needs ${missing}`;
}
