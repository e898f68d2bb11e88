/** A preload that puts a fault between the GPU process and Dawn. See `withDriverFault` in gpu-adapters.ts. */
import { writeSync } from 'node:fs';

export interface DriverFault {
  /** Uses Dawn's null backend, which compiles shaders and runs nothing, as a hardware or a software adapter. */
  readonly pretend?: 'hardware' | 'software';
  /** Where the driver stops for ever, after it has printed `stuck`. */
  readonly hang?: 'opening' | 'compilation' | 'blocking compilation' | 'first dispatch' | 'second dispatch';
  readonly compiler?: 'rejects' | 'crashes';
  /** Replaces `from` with `to` in each shader whose source contains `within`. */
  readonly miscompile?: { readonly within: string; readonly from: string; readonly to: string };
}

async function install({ pretend, hang, compiler, miscompile }: DriverFault): Promise<void> {
  const { create, globals } = await import('webgpu');
  Object.assign(globalThis, globals);
  const stuck = (): Promise<never> => {
    writeSync(2, 'stuck\n');
    if (hang === 'blocking compilation') Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0);
    return new Promise(() => {});
  };

  if (pretend) {
    const { requestAdapter } = GPU.prototype;
    const nullBackend = create(['backend=null']);
    const value = { device: 'stand-in', isFallbackAdapter: pretend === 'software' };
    GPU.prototype.requestAdapter = async () =>
      Object.defineProperty(await requestAdapter.call(nullBackend), 'info', { value });
  }
  if (compiler) {
    GPUDevice.prototype.createComputePipelineAsync = async () => {
      if (compiler === 'crashes') process.kill(process.pid, 'SIGKILL');
      throw new Error('VK_ERROR_UNKNOWN');
    };
  }
  if (hang === 'opening') GPU.prototype.requestAdapter = stuck;
  if (hang?.endsWith('compilation')) GPUDevice.prototype.createComputePipelineAsync = stuck;
  if (hang?.endsWith('dispatch')) {
    let left = hang === 'first dispatch' ? 1 : 2;
    GPUQueue.prototype.submit = () => {
      left -= 1;
      if (left === 0) GPUQueue.prototype.onSubmittedWorkDone = stuck;
    };
  }
  if (miscompile) {
    const { within, from, to } = miscompile;
    const { createShaderModule } = GPUDevice.prototype;
    GPUDevice.prototype.createShaderModule = function ({ code }) {
      return createShaderModule.call(this, { code: code.includes(within) ? code.replace(from, to) : code });
    };
  }
}

if (process.argv[1]?.endsWith('gpu-process.js')) await install(JSON.parse(process.env.DRIVER_FAULT ?? '{}'));
