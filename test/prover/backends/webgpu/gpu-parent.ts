/**
 * Starts a fake GPU process and prints that process's PID. With the argument `idle`, `work` or `block`, this script
 * then waits to be killed; otherwise it exits, with `exit` while it writes a payload that the child does not read.
 */
import { GpuHost } from '../../../../src/prover/backends/webgpu/host/index.ts';
import type { FakeCalls } from './fake-gpu-process.ts';

const printPid = (): unknown => process.stdout.write(`${host.pid}\n`);
const host = new GpuHost<FakeCalls>({ file: new URL('./fake-gpu-process.js', import.meta.url), onWarning: printPid });
await host.run('echo', null);
const [label] = process.argv.slice(2);
if (label === 'block') await host.run('misbehave', 'block');
else if (label === 'work') await host.run('work', { ms: 3_600_000 });
else printPid();
if (label === 'exit') {
  process.kill(host.pid as number, 'SIGSTOP');
  void host.run('hash', null, { payload: new Uint8Array(2 ** 23) });
  setTimeout(() => process.exit(0), 200);
}
if (label === 'idle') setInterval(() => undefined, 60_000);
