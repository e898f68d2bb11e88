/**
 * A sandbox in which container engines run as root without changing the host: child cgroups, and new mount, network,
 * PID, IPC, UTS and cgroup namespaces. It protects against accidents, not against hostile programs.
 *
 * Changes to /etc, /opt, /run, /var/cache, /var/lib and /var/log are private, and the kernel's global settings are read-only.
 * All other files, such as the checkout and /tmp, are shared with the host.
 */
import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, existsSync, mkdtempSync, readFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, delimiter, join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { PACKAGE_ROOT } from '../../src/common/index.ts';
import { TestProcess } from '../support/network/process.ts';

/** The sandbox's own address, which containers can reach. */
export const SANDBOX_ADDRESS = '10.200.0.1';

const SCRIPT = join(PACKAGE_ROOT, 'test/docker/sandbox.sh');
const PATH = [join(PACKAGE_ROOT, '.cache/kubernetes/bin'), process.env.PATH, '/usr/sbin', '/sbin'].join(delimiter);
const COMMAND_TIMEOUT_MS = 20 * 60_000;
const TAIL_CHARS = 8_000;
const WAIT_MS = 5 * 60_000;

/** The settings that the kubelet, kube-proxy, the CNI plugins, netavark and Docker change where they can. */
const SYSCTLS = `vm.overcommit_memory vm.panic_on_oom kernel.panic kernel.panic_on_oops kernel.keys kernel.hostname
  net.ipv4.ip_forward net.ipv4.conf.all net.ipv6.conf.all.forwarding net.bridge net.netfilter.nf_conntrack_max
  net.netfilter.nf_conntrack_buckets net.netfilter.nf_conntrack_tcp_timeout_established`.replaceAll(/\s+/g, ' ');
const ENGINE_PATHS = `/etc/{cni,containerd,containers,docker,kubernetes,hosts,resolv.conf} /opt/{cni,containerd}
  /run/{containerd,containers,docker,libpod,netns,podman,runc} /usr/libexec/kubernetes /var/log/{containers,pods}
  /var/lib/{cni,containerd,containers,docker,kubelet} /dev/shm/libpod_lock`.replaceAll(/\s+/g, ' ');

/** Describes the parts of the host that container engines change, and what is left of the sandbox in `dir`. */
function hostState(dir: string): string[] {
  const script = `ip -brief address; ip route; nft --stateless list ruleset; cat /proc/net/ip_tables_names
    sysctl ${SYSCTLS}; cat /proc/self/mounts; find ${ENGINE_PATHS} -maxdepth 2 -printf '%p %T@\\n' | sort
    find /sys/fs/cgroup -name ${basename(dir)} -print -prune -o -name 'zkraft-sandbox-*' -prune \\
      -o '(' -name 'kubepods*' -o -name 'libpod*' -o -name k8s.io -o -name docker ')' -print -prune`;
  return spawnSync('bash', ['-c', script], { env: { PATH }, encoding: 'utf8' }).stdout.split('\n');
}

/** Returns `lines` after removing one occurrence of each of `others`. */
function without(lines: readonly string[], others: readonly string[]): string[] {
  const rest = [...lines];
  for (const line of others) if (rest.includes(line)) rest.splice(rest.indexOf(line), 1);
  return rest;
}

/**
 * Returns the `skip` option for a test that needs a sandbox and `programs`: the reason why it cannot run, or false.
 * A program is a name on the sandbox's PATH, or an absolute path.
 */
export function withoutSandbox(programs: readonly string[]): string | false {
  const missing = ['catatonit', 'ip', 'nft', 'nsenter', 'sysctl', 'unshare', ...programs].filter(
    (name) => !['/', ...PATH.split(delimiter)].some((dir) => existsSync(join(dir, name))),
  );
  if (missing.length > 0) return `install ${missing.join(', ')}; see "Containers" in test/support/README.md`;
  if (process.getuid?.() !== 0) return 'the container tests must run as root';
  if (!existsSync('/sys/fs/cgroup/memory/tasks')) return 'the container tests need a host with cgroup v1';
  const probe = 'test -w /sys/fs/cgroup/memory && ip link add type veth && ip link add type bridge';
  const namespaces = ['--mount', '--net', '--pid', '--ipc', '--uts', '--cgroup', '--fork', '--mount-proc'];
  const { status, stderr } = spawnSync('unshare', [...namespaces, 'sh', '-c', probe], { env: { PATH } });
  return status !== 0 && `this machine does not permit new namespaces and cgroups (${String(stderr).trim()})`;
}

/** A program with its arguments, or a Bash script that stops at the first error. */
export type Command = readonly string[] | string;

export interface CommandOptions {
  /** Default: the root of the checkout. */
  readonly cwd?: string;
  /** Variables in addition to the sandbox's `env`. */
  readonly env?: Readonly<Record<string, string>>;
}

export interface CommandResult {
  readonly code: number | null;
  readonly stdout: string;
  readonly stderr: string;
}

export class Sandbox {
  /** A directory that has the same path inside and outside, and is removed with the sandbox. */
  readonly dir = mkdtempSync(join(tmpdir(), 'zkraft-sandbox-'));
  /** The environment of every command. The test's own variables are not inherited. */
  readonly env: Record<string, string> = { PATH, HOME: this.dir };
  /** The words that precede a command to run it in the sandbox. */
  readonly prefix = ['bash', SCRIPT, 'enter', this.dir];
  readonly #hostBefore = hostState(this.dir);
  readonly #servers: TestProcess[] = [];
  #uplink: TestProcess | undefined;
  #remove: () => Promise<unknown> = async () => {};

  /** Creates a sandbox. It cannot reach any other network, unless it shares the host's or gets an uplink. */
  static async start({ hasHostNetwork = false } = {}): Promise<Sandbox> {
    const sandbox = new Sandbox();
    chmodSync(sandbox.dir, 0o755);
    // The script outlives a test process that is killed: its input then closes, and it removes the sandbox.
    const args = [SCRIPT, 'hold', sandbox.dir, ...(hasHostNetwork ? ['host-network'] : [])];
    const holder = spawn('bash', args, { detached: true, env: { PATH } });
    const closed = once(holder, 'close');
    let errors = '';
    holder.stderr.on('data', (text) => {
      errors += text;
    });
    const isReady = await Promise.race([once(holder.stdout, 'data').then(() => true), closed.then(() => false)]);
    if (!isReady) throw new Error(`the sandbox did not start: ${errors}`);
    sandbox.#remove = () => {
      holder.stdin.end();
      return closed;
    };
    return sandbox;
  }

  /**
   * Lets the sandbox connect to the machines that the host reaches, such as package registries. slirp4netns forwards
   * the connections in user space, so the host's network does not change. The host's loopback stays unreachable.
   */
  async addUplink(): Promise<void> {
    const pid = readFileSync(join(this.dir, 'pid'), 'utf8').trim();
    const args = ['--disable-host-loopback', '--mtu=65520', pid, 'uplink'];
    this.#uplink = new TestProcess('slirp4netns', args, { command: 'slirp4netns', env: { PATH } });
    this.#servers.push(this.#uplink);
    await this.until('ip link set uplink up mtu 65520');
    await this.run('ip address add 10.0.2.100/24 dev uplink; ip route replace default via 10.0.2.2');
    // The host's name server may be on its loopback. slirp4netns forwards to it from this address.
    await this.run('echo nameserver 10.0.2.3 >/etc/resolv.conf');
  }

  /** Starts a command in the background. Any signal to the returned process reaches the command as SIGTERM. */
  start(command: Command, { cwd = PACKAGE_ROOT, env }: CommandOptions = {}): TestProcess {
    const words = typeof command === 'string' ? ['bash', '-e', '-o', 'pipefail', '-c', command] : command;
    const name = typeof command === 'string' ? command : command.join(' ');
    return new TestProcess(name, [...this.prefix.slice(1), ...words], {
      command: 'bash',
      cwd,
      env: { ...this.env, ...env },
    });
  }

  /** Starts a command that must keep running. If it exits, `until` fails with its output. */
  serve(command: Command, options?: CommandOptions): TestProcess {
    const server = this.start(command, options);
    this.#servers.push(server);
    return server;
  }

  /** Runs a command that may fail. */
  async attempt(command: Command, options?: CommandOptions): Promise<CommandResult> {
    const child = this.start(command, options);
    const code = await child.waitForExit(COMMAND_TIMEOUT_MS);
    await child.closed;
    return { code, stdout: child.stdout, stderr: child.stderr };
  }

  /** Runs a command and returns its trimmed standard output. Rejects with its output if it fails. */
  async run(command: Command, options?: CommandOptions): Promise<string> {
    const { code, stdout, stderr } = await this.attempt(command, options);
    if (code !== 0)
      throw new Error(
        `${[command].flat().join(' ')} exited with ${code}:\n${stdout.slice(-TAIL_CHARS)}${stderr.slice(-TAIL_CHARS)}`,
      );
    return stdout.trim();
  }

  /** Polls once a second, for up to five minutes, until a command succeeds or a function returns true. */
  async until(condition: Command | (() => Promise<boolean>)): Promise<void> {
    for (const endMs = Date.now() + WAIT_MS; ; await sleep(1_000)) {
      const result = typeof condition === 'function' ? await condition() : await this.attempt(condition);
      if (typeof result === 'boolean' ? result : result.code === 0) return;
      const ended = this.#servers.find((server) => server.hasExited);
      if (ended !== undefined) throw ended.failure('exited');
      if (Date.now() > endMs) throw new Error(`condition never held: ${condition}\n${JSON.stringify(result)}`);
    }
  }

  /** Kills every process in the sandbox, removes it, and asserts that the host is as it was. */
  async close(): Promise<void> {
    await this.#uplink?.kill();
    await this.#remove();
    // Only the lines that differ are compared, because a failure would otherwise print hundreds.
    const [before, after] = [this.#hostBefore, hostState(this.dir)];
    assert.deepEqual(without(after, before), without(before, after));
    assert.ok(!existsSync(this.dir), `${this.dir} was not removed`);
  }
}
