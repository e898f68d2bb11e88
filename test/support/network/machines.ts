/**
 * Machines on one Ethernet segment, made of Linux namespaces. Each has its own address, firewall and home directory,
 * and runs commands as a user without privileges. The bridge has a network namespace of its own, and all namespaces
 * belong to one user namespace, so they need no root and cannot reach the real network.
 */
import { spawnSync } from 'node:child_process';
import { chmodSync, chownSync, mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { chooseAccount, spawnIdentity } from '../../../src/dev/postgres/account.ts';
import { temporaryDirectory } from '../temporary-directory.ts';
import { TestProcess } from './process.ts';

/** The current user or, if that is root, an account without privileges. */
export const USER = chooseAccount(undefined);
const SYSTEM_PATH = '/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin';
const AS_USER = { cwd: '/', env: { PATH: SYSTEM_PATH }, ...spawnIdentity(USER) };
/** Keeps a namespace in existence. */
const HOLD = `echo '{"event":"ready"}' && exec sleep infinity`;

const PROBE = `ip link add type veth && ip link add type bridge && nft add table inet probe && unshare --map-user=${USER.uid} true`;
const probe = spawnSync('unshare', ['--map-root-user', '--net', '--mount', 'sh', '-c', PROBE], AS_USER);

/** The `skip` option for tests that need machines. */
export const WITHOUT_NAMESPACES =
  probe.status !== 0 &&
  `install iproute2 and nftables, and allow unprivileged user namespaces (${probe.error?.message ?? String(probe.stderr).trim()})`;

export interface Machine {
  readonly address: string;
  /** The machine's home directory, as the test sees it. */
  readonly home: string;
  /** Starts a shell script in the home directory. A signal reaches the script's command only if that follows `exec`. */
  start(script: string): TestProcess;
  /** Runs a shell script and returns its standard output. Rejects with its output if a command fails. */
  run(script: string): Promise<string>;
  /** Drops all packets to and from other machines, without telling either side. */
  cutOff(): Promise<unknown>;
  reconnect(): Promise<unknown>;
}

async function outputOf(child: TestProcess): Promise<string> {
  if ((await child.waitForExit()) !== 0) throw child.failure('failed');
  await child.closed;
  return child.stdout.trim();
}

export class Machines {
  readonly #homes = temporaryDirectory('machines');
  readonly #processes = new Set<TestProcess>();
  readonly #bridge = this.#spawn('the bridge', 'unshare', [
    ...['--map-root-user', '--net', 'sh', '-c'],
    `ip link add name lan up type bridge && ${HOLD}`,
  ]).untilReady();
  readonly #path: string;

  /** `bin` is a directory that precedes the system's on every machine's PATH. Only the machine's own ~/bin comes earlier. */
  constructor(bin: string) {
    this.#path = `${this.#homes}/bin:${bin}:${SYSTEM_PATH}`;
    chmodSync(this.#homes, 0o755);
  }

  /** Adds a machine. All addresses must be in one /24 network. */
  async add(address: string): Promise<Machine> {
    const home = join(this.#homes, address);
    mkdirSync(home);
    chownSync(home, USER.uid, USER.gid);
    const bridge = await this.#bridge;
    // Mounting its home directory over that of all homes hides the other machines' files.
    const boot = `mount --bind ${home} ${this.#homes} && ip link set lo up && ${HOLD}`;
    const holder = this.#enter(bridge, address, ['unshare', '--net', '--mount', 'sh', '-c', boot]);
    await holder.untilReady();
    const administer = (at: TestProcess, script: string) => outputOf(this.#enter(at, script, ['sh', '-ec', script]));
    await administer(bridge, `ip link add v${holder.pid} up master lan type veth peer name eth0 netns ${holder.pid}`);
    await administer(holder, `ip address add ${address}/24 dev eth0; ip link set eth0 up`);
    const start = (script: string): TestProcess =>
      this.#enter(holder, `${script} on ${address}`, [
        // A nested user namespace gives the user's own ID back, and takes all capabilities away.
        ...['unshare', `--map-user=${USER.uid}`, `--map-group=${USER.gid}`],
        ...['env', `HOME=${this.#homes}`, `PATH=${this.#path}`, 'sh', '-ec', `cd; ${script}`],
      ]);
    const drop = (hook: string, side: string): string =>
      `chain ${hook} { type filter hook ${hook} priority 0; ${side} eth0 drop; };`;
    return {
      address,
      home,
      start,
      run: (script) => outputOf(start(script)),
      cutOff: () => administer(holder, `nft 'table inet cut { ${drop('input', 'iif')} ${drop('output', 'oif')} }'`),
      reconnect: () => administer(holder, 'nft delete table inet cut'),
    };
  }

  /** Stops all processes, which also ends the namespaces. After SIGTERM, PostgreSQL would wait for its clients. */
  async remove(): Promise<void> {
    await Promise.all([...this.#processes].map((child) => child.stop('SIGINT')));
  }

  /** Runs a command in the namespaces of `holder`, as the root of the user namespace. */
  #enter(holder: TestProcess, name: string, command: readonly string[]): TestProcess {
    const mount = holder.name === 'the bridge' ? [] : ['--mount'];
    const flags = [`--target=${holder.pid}`, '--preserve-credentials', '--user', '--net', ...mount];
    return this.#spawn(name, 'nsenter', [...flags, ...command]);
  }

  #spawn(name: string, command: string, args: readonly string[]): TestProcess {
    const child = new TestProcess(name, args, { command, ...AS_USER });
    this.#processes.add(child);
    void child.exited.then(() => this.#processes.delete(child));
    return child;
  }
}
