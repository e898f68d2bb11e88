/** Checks that the sandbox of the container tests protects the host. */
import assert from 'node:assert/strict';
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { TestProcess } from '../support/network/process.ts';
import { until } from '../support/polling.ts';
import { Sandbox, withoutSandbox } from './sandbox.ts';

/** Returns Node's arguments for a script that has a started `sandbox`. */
const withSandbox = (script: string): string[] => [
  '--input-type=module',
  '--eval',
  `import { Sandbox } from '${new URL('sandbox.js', import.meta.url)}'; const sandbox = await Sandbox.start(); ${script}`,
];

describe('the sandbox', { skip: withoutSandbox([]) }, () => {
  it("keeps changes private, and makes the kernel's global settings read-only", async (t) => {
    const sandbox = await Sandbox.start();
    t.after(() => sandbox.close());
    await sandbox.run(`ip link add pods type bridge; nft add table inet test; sysctl net.ipv4.ip_forward=1
      mkdir -p /sys/fs/cgroup/memory/kubepods /var/lib/kubelet/test /etc/cni/test /run/containerd/test`);
    const writable = 'find /proc/sys/{kernel,vm,fs} /sys/module -type f -writable';
    assert.equal(await sandbox.run(writable), '');
  });

  it('reports a change of its host, which here is another sandbox', async (t) => {
    const host = await Sandbox.start();
    t.after(() => host.close());
    const script = `(await import('node:child_process')).execSync('ip link add leaked type bridge'); await sandbox.close()`;
    await assert.rejects(host.run([process.execPath, ...withSandbox(script)]), /AssertionError.*\+ +'leaked /s);
  });

  it('is removed with its processes and cgroups when the test process is killed', async () => {
    const script = `await sandbox.run('sleep infinity &>/dev/null &'); console.log(JSON.stringify({ event: 'ready', dir: sandbox.dir }))`;
    const owner = await new TestProcess('the owner', withSandbox(script)).untilReady();
    const { dir = '' } = owner.ready;
    const cgroups = readFileSync(join(dir, 'cgroups'), 'utf8').match(/\S+$/gm) ?? [];
    assert.ok(cgroups.length > 0 && cgroups.every(existsSync));
    await owner.kill();
    await until(() => !existsSync(dir));
    // The kernel does not remove a cgroup that has processes.
    assert.deepEqual(cgroups.filter(existsSync), []);
  });
});
