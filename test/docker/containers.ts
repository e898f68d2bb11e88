/**
 * Emulates Compose services without Docker. Builds a directory with the application files that the image contains, and
 * runs the image's command there with the service's environment. If the test runs as root, the command runs as the
 * image's user.
 *
 * Addresses, ports and the paths of secrets and volumes are remapped, because all services share one host.
 */

import { spawnSync } from 'node:child_process';
import {
  chmodSync,
  chownSync,
  copyFileSync,
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  symlinkSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, dirname, join } from 'node:path';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { TestProcess } from '../support/network/process.ts';
import { type Compose, type Service, secretsOf } from './compose.ts';
import { type CopyLine, copyOf, type Image, imageOf, readStages } from './dockerfile.ts';
import { relocated } from './settings.ts';

/**
 * Paths that the emulated containers of one test run share. The run's root directory, `dir`, is world-readable, because
 * the services may run as another user.
 */
export interface Machine {
  readonly dir: string;
  /** The application directory, which is the same in all service images. */
  readonly tree: string;
  readonly secrets: string;
  readonly node: string;
}

export interface ExitResult {
  readonly code: number | null;
  readonly output: string;
}

export interface RunningContainer {
  readonly name: string;
  readonly exited: Promise<ExitResult>;
  /** Runs the image's HEALTHCHECK against the remapped port. */
  health(): ExitResult;
  /** Runs another zkraft command in the same environment, like `docker compose exec`. */
  exec(args: readonly string[]): ExitResult;
  /** Sends the stop signal, then SIGKILL if the process is still running after the grace period, like `docker stop`. */
  stop(): Promise<ExitResult>;
  output(): string;
  hasExited(): boolean;
}

const isRoot = process.getuid?.() === 0;

export function makeMachine(): Machine {
  const dir = mkdtempSync(join(tmpdir(), 'zkraft-containers-'));
  chmodSync(dir, 0o755);
  const machine = { dir, tree: join(dir, 'tree'), secrets: join(dir, 'made-secrets'), node: join(dir, 'node') };
  copyFileSync(process.execPath, machine.node);
  chmodSync(machine.node, 0o755);
  const built = join(dir, 'build');
  buildIn(built);
  for (const copy of imageOf('coordinator').copies) copyInto(machine.tree, copy, built);
  rmSync(built, { recursive: true });
  return machine;
}

/** Runs the COPY instructions and the last RUN instruction of the `build` stage, using this checkout's node_modules. */
function buildIn(dir: string): void {
  const instructions = readStages().find(({ name }) => name === 'build')?.instructions ?? [];
  for (const copy of instructions.filter((entry) => entry.getKeyword() === 'COPY')) copyInto(dir, copyOf(copy), dir);
  symlinkSync(join(PACKAGE_ROOT, 'node_modules'), join(dir, 'node_modules'));
  const run = instructions.findLast((entry) => entry.getKeyword() === 'RUN')?.getArgumentsContent() ?? '';
  const { status, stdout, stderr } = spawnSync('sh', ['-c', run], { cwd: dir, encoding: 'utf8' });
  if (status !== 0) throw new Error(`${run} exited with ${status}: ${stdout}${stderr}`);
}

/** Performs one COPY instruction. `built` is the working directory of the `build` stage. */
function copyInto(tree: string, { from, sources, target }: CopyLine, built: string): void {
  if (from === 'packages') {
    copyPackages(join(tree, target));
    return;
  }
  const isDirectory = /(^|\/)\.?\/?$/.test(target) || sources.length > 1;
  for (const source of sources) {
    const path = from === 'build' ? join(built, source.replace('/build/', '')) : join(PACKAGE_ROOT, source);
    const to = isDirectory ? join(tree, target, basename(source)) : join(tree, target);
    mkdirSync(dirname(to), { recursive: true });
    cpSync(path, to, { recursive: true });
  }
}

/** Returns the top-level packages that the `npm ci` command in `run` installs, given its --omit flags. */
function packagesOf(lock: Readonly<Record<string, object>>, run: string): string[] {
  const omitted = [...run.matchAll(/--omit=(\w+)/g)].map((match) => match[1]);
  return Object.entries(lock)
    .filter(
      ([path, flags]) =>
        /^node_modules\/(@[^/]+\/)?[^/]+$/.test(path) && !omitted.some((flag) => flag && flag in flags),
    )
    .filter(([, flags]) => !('devOptional' in flags))
    .map(([path]) => path);
}

function copyPackages(to: string): void {
  const stage = readStages().find(({ name }) => name === 'packages');
  const run = stage?.instructions.find((entry) => entry.getKeyword() === 'RUN')?.getArgumentsContent() ?? '';
  const { packages } = JSON.parse(readFileSync(join(PACKAGE_ROOT, 'package-lock.json'), 'utf8')) as {
    packages: Record<string, object>;
  };
  for (const path of packagesOf(packages, run)) {
    const location = join(dirname(to), path);
    mkdirSync(dirname(location), { recursive: true });
    // Try hard links first, which are much faster but require the same file system.
    for (const flags of ['-al', '-a'])
      if (spawnSync('cp', [flags, join(PACKAGE_ROOT, path), location]).status === 0) break;
    if (!existsSync(location)) throw new Error(`${path} could not be copied`);
  }
}

export interface ContainerOptions {
  readonly compose: Compose;
  readonly service: string;
  /** Address substitutions for environment variables. Maps an address in the Compose file to a local address. */
  readonly addresses: ReadonlyMap<string, string>;
  /** Additional environment variables, used to set ports. */
  readonly env?: Readonly<Record<string, string>>;
  readonly command?: readonly string[];
  /** HTTP port for the health check. */
  readonly healthPort?: number;
  /** Whether the service has a writable temporary directory. */
  readonly tmp?: boolean;
}

/** Exposes the output and the exit code of a container's process. */
export function watch(child: TestProcess): Pick<RunningContainer, 'exited' | 'output' | 'hasExited'> {
  const output = (): string => child.stdout + child.stderr;
  return {
    exited: child.closed.then((code) => ({ code, output: output() })),
    output,
    hasExited: () => child.hasExited,
  };
}

/** Applies the substitutions in `addresses` to environment variables. */
export const remapped = (
  env: Readonly<Record<string, string>>,
  addresses: ReadonlyMap<string, string>,
): Record<string, string> =>
  Object.fromEntries(
    Object.entries(env).map(([key, value]) => [
      key,
      [...addresses].reduce((text, [from, to]) => text.replaceAll(from, to), value),
    ]),
  );

/** Starts a Compose service as a child process. */
export function startContainer(machine: Machine, options: ContainerOptions): RunningContainer {
  const { compose, service: name, command } = options;
  const service = compose.services[name];
  if (service === undefined) throw new Error(`unknown service ${name}`);
  const image = imageOf(service.build?.target ?? '');
  const env = environment(machine, options, service, image);
  const args = [...image.entrypoint.slice(1), ...(command ?? service.command ?? image.cmd)];
  const location = { cwd: machine.tree, env, ...owner(image) };

  const child = new TestProcess(name, args, { ...location, command: machine.node });
  const running = watch(child);
  const execInContainer = (words: readonly string[]): ExitResult => {
    const { status, stdout, stderr, error } = spawnSync(machine.node, words, {
      ...location,
      encoding: 'utf8',
      timeout: 60_000,
    });
    return { code: status, output: `${stdout}${stderr}${error?.message ?? ''}` };
  };
  return {
    name,
    ...running,
    health: () => {
      const [, program = '', url = ''] = image.healthcheck;
      return execInContainer([program, url.replace(/:\d+\//, `:${options.healthPort}/`)]);
    },
    exec: (more) => execInContainer([...image.entrypoint.slice(1), ...more]),
    stop: async () => {
      child.signal(image.stopSignal as NodeJS.Signals);
      const graceMs = Number.parseInt(service.stop_grace_period ?? '', 10) * 1_000;
      const timer = setTimeout(() => child.signal('SIGKILL'), graceMs);
      const end = await running.exited;
      clearTimeout(timer);
      return end;
    },
  };
}

function environment(
  machine: Machine,
  options: ContainerOptions,
  service: Service,
  image: Image,
): Record<string, string> {
  const { compose, service: name } = options;
  const hostPaths = new Map<string, string>();
  const secrets = join(machine.dir, 'run', name, 'secrets');
  for (const [inside, file] of secretsOf(compose, service)) {
    const to = join(secrets, basename(inside));
    mkdirSync(secrets, { recursive: true });
    // copyFileSync preserves the file mode, as a bind mount does.
    copyFileSync(join(machine.secrets, file.replace('./secrets/', '')), to);
    hostPaths.set(inside, to);
  }
  for (const path of ['/var/lib/zkp/data', '/var/lib/zkp/raft']) {
    const volume = service.volumes?.find((entry) => entry.endsWith(`:${path}`))?.split(':')[0];
    // Without a volume, the path would be read-only in a container. Map such a path to a directory that does not exist.
    const to = volume === undefined ? join(machine.dir, 'read-only') : join(machine.dir, 'volumes', volume);
    if (volume !== undefined) makeOwned(to, image);
    hostPaths.set(path, to);
  }
  const tmp = options.tmp === true ? join(machine.dir, 'run', name, 'tmp') : join(machine.dir, 'no-tmp');
  if (options.tmp === true) makeOwned(tmp, image);
  const values = remapped({ ...image.env, ...service.environment }, options.addresses);
  return { TMPDIR: tmp, ...relocated(values, hostPaths), ...options.env };
}

function makeOwned(dir: string, image: Image): void {
  mkdirSync(dirname(dir), { recursive: true });
  if (!existsSync(dir)) mkdirSync(dir, { mode: 0o750 });
  const { uid, gid } = owner(image);
  if (uid !== undefined && gid !== undefined) chownSync(dir, uid, gid);
}

/** Returns the spawn options that select the image's user, or an empty object if the test does not run as root. */
function owner({ user }: Image): { readonly uid?: number; readonly gid?: number } {
  const [uid, gid] = user.split(':').map(Number);
  return isRoot && uid !== undefined && gid !== undefined ? { uid, gid } : {};
}
