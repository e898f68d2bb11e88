/** A `zkraft dev` network, with a working directory in which tests run commands. Commands are split at spaces. */
import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { createClient } from '../../src/client/node.ts';
import { callCli, type DevProcess, start, startDev, succeeded, zkraftThroughProxy } from '../support/cli.ts';
import { startTestPostgres, type TestPostgres } from '../support/postgres.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

/** The commands that run without `--url`. */
const LOCAL_COMMAND = /^(prove|setup(?!.*--publish)|trees root --leaves|trees (root|path) .*--entries) /;

export function devNetwork(name: string) {
  const dir = temporaryDirectory(name);
  let postgres: TestPostgres;
  let network: DevProcess;
  const argsOf = (command: string) =>
    command.split(' ').concat(LOCAL_COMMAND.test(command) ? [] : ['--url', network.gatewayUrl]);
  const call = (command: string, { stdin = '' } = {}) => callCli(argsOf(command), {}, dir, stdin);
  const throughProxy = (command: string, onResponse: (exchange: string, kill: () => void) => void) =>
    zkraftThroughProxy(command, network.gatewayUrl, dir, onResponse);
  return {
    dir,
    call,
    throughProxy,
    /** Starts the network with keys for `depths`. The shared database server and a single thread make that cheaper. */
    async startNetwork(depths: number[]) {
      postgres = await startTestPostgres();
      const databaseUrl = await postgres.createDatabase();
      const flags = ['--rate-limit-enabled=false', '--threads=1', `--database-url=${databaseUrl}`];
      network = await startDev(join(dir, 'network'), flags, depths);
      return { network, databaseUrl, client: createClient({ url: network.gatewayUrl }) };
    },
    async stopNetwork(): Promise<void> {
      await network?.stop();
      await postgres?.stop();
    },
    /** Writes a file to the working directory, and returns its name. */
    file(name: string, content: string | Uint8Array): string {
      writeFileSync(join(dir, name), content);
      return name;
    },
    /** Reads the results of the job whose directory is `out`. */
    resultsOf: (out: string) =>
      readFileSync(join(dir, out, 'results.jsonl'), 'utf8')
        .trimEnd()
        .split('\n')
        .map((line) => JSON.parse(line)),
    /** Like `call`, but rejects unless the exit code is 0. */
    run: (command: string, options?: { stdin: string }) => call(command, options).then(succeeded),
    /** Returns the result or error that a command prints with `--json`. */
    cli: async (command: string, options?: { stdin: string }) =>
      JSON.parse((await call(`${command} --json`, options)).stdout),
    /** Starts a command in a process of its own. */
    spawn: (command: string, env?: NodeJS.ProcessEnv) => start(argsOf(command), env, { cwd: dir }),
    /** Kills a command after the gateway has handled the second request that matches `pattern`. */
    async killAtSecond(pattern: RegExp, command: string): Promise<void> {
      let matches = 0;
      const running = throughProxy(command, (request, kill) => pattern.test(request) && ++matches === 2 && kill());
      await assert.rejects(running, { signal: 'SIGKILL' });
    },
  };
}
