import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import {
  limitWarnings,
  offeredMemoryBytes,
  readBudget,
  requireAddressSpace,
  requireMemory,
} from '../../src/worker/budget.ts';

const GIB = 1024 ** 3;
const machine = { memoryBytes: 64 * GIB, cpus: 32 };
const files =
  (contents: Record<string, string>) =>
  (path: string): string | undefined =>
    contents[path];

describe('readBudget', () => {
  it("readBudget uses the cgroup v2 memory and CPU limits when they are below the machine's resources", () => {
    const budget = readBudget(
      files({
        '/proc/self/cgroup': '0::/\n',
        '/sys/fs/cgroup/memory.max': `${4 * GIB}\n`,
        '/sys/fs/cgroup/cpu.max': '300000 100000\n',
      }),
      machine,
    );
    assert.deepEqual(budget, { memoryBytes: 4 * GIB, cpus: 3, concurrency: 3 });
  });

  it('readBudget uses the lowest memory limit among a cgroup and its ancestors', () => {
    const budget = readBudget(
      files({
        '/proc/self/cgroup': '0::/system.slice/zkraft.service\n',
        '/sys/fs/cgroup/system.slice/memory.max': `${2 * GIB}\n`,
        '/sys/fs/cgroup/system.slice/zkraft.service/memory.max': `${8 * GIB}\n`,
      }),
      machine,
    );
    assert.equal(budget.memoryBytes, 2 * GIB);
    assert.equal(budget.concurrency, 2);
  });

  it('readBudget uses the lower of memory.high and memory.max', () => {
    const memoryOf = (high: number | 'max', max: number | 'max'): number => {
      const limits = { '/sys/fs/cgroup/memory.high': `${high}\n`, '/sys/fs/cgroup/memory.max': `${max}\n` };
      return readBudget(files({ '/proc/self/cgroup': '0::/zkraft.service\n', ...limits }), machine).memoryBytes / GIB;
    };
    assert.deepEqual(
      [memoryOf(4 * GIB, 'max'), memoryOf(4 * GIB, 8 * GIB), memoryOf(8 * GIB, 2 * GIB), memoryOf('max', 'max')],
      [4, 4, 2, 64],
    );
  });

  it('readBudget uses the cgroup v1 memory and CPU limits', () => {
    const budget = readBudget(
      files({
        '/proc/self/cgroup': '5:memory:/docker/abc\n4:cpu,cpuacct:/docker/abc\n',
        '/sys/fs/cgroup/memory/memory.limit_in_bytes': `${3 * GIB}\n`,
        '/sys/fs/cgroup/cpu/docker/abc/cpu.cfs_quota_us': '200000\n',
        '/sys/fs/cgroup/cpu/docker/abc/cpu.cfs_period_us': '100000\n',
      }),
      machine,
    );
    assert.deepEqual(budget, { memoryBytes: 3 * GIB, cpus: 2, concurrency: 2 });
  });

  it("readBudget uses the machine's memory and CPU count when cgroups are unlimited or absent", () => {
    const v2 = files({
      '/proc/self/cgroup': '0::/\n',
      '/sys/fs/cgroup/memory.max': 'max\n',
      '/sys/fs/cgroup/cpu.max': 'max 100000\n',
    });
    const v1 = files({
      '/proc/self/cgroup': '5:memory:/\n4:cpu:/\n',
      '/sys/fs/cgroup/memory/memory.limit_in_bytes': '9223372036854771712\n',
      '/sys/fs/cgroup/cpu/cpu.cfs_quota_us': '-1\n',
      '/sys/fs/cgroup/cpu/cpu.cfs_period_us': '100000\n',
    });
    for (const read of [v2, v1, files({})]) {
      const budget = readBudget(read, machine);
      assert.equal(budget.memoryBytes, 64 * GIB);
      assert.equal(budget.cpus, 32);
    }
  });

  it("readBudget ignores a cgroup memory limit that exceeds the machine's memory", () => {
    const read = files({ '/proc/self/cgroup': '0::/\n', '/sys/fs/cgroup/memory.max': `${512 * GIB}\n` });
    assert.equal(readBudget(read, machine).memoryBytes, machine.memoryBytes);
  });

  it('readBudget allows one CPU and one concurrent proof even in a very small container', () => {
    const read = files({
      '/proc/self/cgroup': '0::/\n',
      '/sys/fs/cgroup/memory.max': '67108864\n',
      '/sys/fs/cgroup/cpu.max': '10000 100000\n',
    });
    assert.deepEqual(readBudget(read, machine).concurrency, 1);
    assert.deepEqual(readBudget(read, machine).cpus, 1);
  });

  it("readBudget falls back to the machine's memory if the cgroup files are malformed", () => {
    const read = files({
      '/proc/self/cgroup': 'what\n0::\n:::/x\n0::/\n',
      '/sys/fs/cgroup/memory.max': 'lots',
      '/sys/fs/cgroup/cpu.max': '0 0',
    });
    assert.equal(readBudget(read, machine).memoryBytes, machine.memoryBytes);
  });

  it('readBudget gives a large host one thread for each CPU, up to 256', () => {
    const threadsFor = (cpus: number) => readBudget(files({}), { cpus, memoryBytes: 2 * cpus * GIB }).concurrency;
    assert.deepEqual([128, 384].map(threadsFor), [128, 256]);
  });

  it("a worker offers no more memory than its cgroup's limit leaves, whatever is configured", () => {
    const read = files({ '/proc/self/cgroup': '0::/\n', '/sys/fs/cgroup/memory.max': `${8 * GIB}\n` });
    const offerFor = (gib: number) => offeredMemoryBytes(gib * GIB, 2, readBudget(read, machine)) / GIB;
    assert.deepEqual([0, 2, 32].map(offerFor), [7.5, 2, 7.5]);
  });

  it('on this machine, readBudget allows at least one CPU, one concurrent proof and 64 MiB of memory', () => {
    const budget = readBudget();
    assert.ok(budget.concurrency >= 1 && budget.cpus >= 1 && budget.memoryBytes > 64 * 1024 * 1024);
  });
});

it('a worker refuses too little memory, and names the setting or the container', () => {
  const MIB = 2 ** 20;
  assert.throws(() => requireMemory(8 * MIB, 1, machine), /worker\.memory_mb is 8, .* at least 64 MiB/);
  assert.throws(() => requireMemory(0, 1, { memoryBytes: 100 * MIB }), /has only 100 MiB.* at least 512 MiB$/);
  requireMemory(64 * MIB, 1, machine);
  requireMemory(0, 1, { memoryBytes: 512 * MIB });
});

it('a worker refuses an address-space limit that suffices for one thread, but not for all', () => {
  const limitOf = (soft: unknown) => files({ '/proc/self/limits': `Max address space   ${soft}   unlimited   bytes` });
  requireAddressSpace(1, GIB, limitOf(256 * GIB));
  assert.throws(() => requireAddressSpace(16, GIB, limitOf(256 * GIB)), /limit of 256 GiB.*ulimit -v unlimited/);
  requireAddressSpace(16, GIB, limitOf('unlimited'));
  requireAddressSpace(16, GIB, files({}));
  requireAddressSpace(16, GIB, limitOf(256 * GIB), '--disable-wasm-trap-handler');
});

it('a worker names each limit that its threads could reach', () => {
  const read = files({
    '/proc/self/limits': 'Max cpu time   unlimited   unlimited\nMax processes   100   200\nMax open files   256   256',
    '/proc/self/cgroup': '0::/pod',
    '/sys/fs/cgroup/pod/pids.max': '64\n',
  });
  assert.deepEqual(limitWarnings(2, GIB, read), []);
  assert.match(
    String(limitWarnings(32, GIB, read)),
    /100 processes.*ulimit -u.*256 open files.*64 processes.*TasksMax/,
  );
});
