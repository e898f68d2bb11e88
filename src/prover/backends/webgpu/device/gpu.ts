/**
 * A thin wrapper around a WebGPU device: buffers, compiled kernels and dispatches.
 *
 * A driver fault can kill the process, so production code opens a device only in the child process (../host). Submitted
 * work cannot be cancelled, so callers must keep each submission short: see `submitBounded`.
 */
import { messageOf, ZkraftError } from '../../../../common/core/index.ts';
import type { Shader } from '../wgsl/index.ts';
import { Timestamps } from './timestamps.ts';

/** WebGPU's limit on workgroups per dimension. Larger dispatches use a second dimension. */
const WORKGROUPS_MAX = 65_535;
/** Room for the `numbers` of one dispatch, which is also the alignment of a binding. */
const NUMBERS_BYTES = 256;
/** Size of a buffer that is bound but not used. It must hold one element of any array that a shader declares. */
const PLACEHOLDER_BYTES = 256;
/** WebGPU's kinds of error, causes first: each use of a buffer that found no memory is a validation error. */
const ERROR_FILTERS = ['out-of-memory', 'internal', 'validation'] as const;

/** The failure of an allocation. WebGPU does not tell how much memory is free, so callers can only try with less. */
export class GpuMemoryError extends ZkraftError {
  constructor() {
    const remedy = 'stop other programs that use the card, or use the wasm backend';
    super('backend_unavailable', 'the GPU is out of memory', { field: 'backend', remedy });
  }
}

/** The identity and capabilities of an adapter. */
export interface AdapterReport {
  readonly vendor: string;
  readonly architecture: string;
  readonly device: string;
  readonly description: string;
  /** True if the adapter is emulated on the CPU, which is slower than the WebAssembly backend. */
  readonly software: boolean;
  readonly limits: {
    /** Maximum size in bytes of one storage buffer binding. */
    readonly bindingBytesMax: number;
    readonly bufferBytesMax: number;
    /** Maximum number of storage buffers per shader. */
    readonly buffersMax: number;
  };
  readonly features: readonly string[];
}

/** Matches the names of software adapters. */
export const SOFTWARE = /llvmpipe|lavapipe|swiftshader|softpipe|software|basic render/i;

function reportOf({ info, limits, features }: GPUAdapter): AdapterReport {
  const { vendor, architecture, device, description } = info;
  return {
    vendor,
    architecture,
    device,
    description,
    software: info.isFallbackAdapter || SOFTWARE.test([vendor, architecture, device, description].join(' ')),
    limits: {
      bindingBytesMax: limits.maxStorageBufferBindingSize,
      bufferBytesMax: limits.maxBufferSize,
      buffersMax: limits.maxStorageBuffersPerShaderStage,
    },
    features: [...features].sort(),
  };
}

export interface Dispatch {
  readonly kernel: Kernel;
  /** Storage buffers, in the order in which the shader declares them. */
  readonly buffers: readonly GPUBuffer[];
  /** The uniforms, beginning with the first thread and the end of the threads. */
  readonly numbers: readonly [first: number, end: number, ...number[]];
}

/** Overwrites the first `bytes` of a buffer with those of another from offset `at`, or else with zeros. */
export interface Overwrite {
  readonly target: GPUBuffer;
  readonly bytes: number;
  readonly source?: { readonly buffer: GPUBuffer; readonly at: number };
}

export type Command = Dispatch | Overwrite;

interface OpenOptions {
  readonly advice?: string;
  /** Whether to time each dispatch, if the adapter can. */
  readonly isProfiled?: boolean | undefined;
}

export class Gpu {
  readonly device: GPUDevice;
  readonly report: AdapterReport;
  /** Resolves with the reason when the device is lost or destroyed. */
  readonly lost: Promise<string>;
  /**
   * Receives a shader's name before its compilation, and undefined after it. The compilation waits for the result, so
   * that a message can leave before the driver blocks the thread.
   */
  onCompiling: ((shader: string | undefined) => Promise<void> | void) | undefined;
  /** Receives the GPU's time for each submission, by shader, if the device was opened for profiling. */
  onProfile: ((shaderMs: Readonly<Record<string, number>>) => void) | undefined;
  /** The speed by which submissions are sized. The default is that of a software adapter on two cores. */
  productsPerSecond = 25_000_000;
  readonly #kernels = new Map<string, Promise<Kernel>>();
  #lastCompilation: Promise<unknown> = Promise.resolve();
  /** The buffers that the innermost running `operation` has created. */
  #created: GPUBuffer[] | undefined;
  /** The completion of each submission that the GPU has not finished. */
  readonly #unfinished: Promise<void>[] = [];
  #progressAtMs = 0;

  /** Opens a device of Dawn or of `navigator.gpu`. Rejects with `backend_unavailable` and `advice` if there is no adapter. */
  static async open(gpu: GPU, { advice, isProfiled }: OpenOptions = {}): Promise<Gpu> {
    const adapter =
      (await gpu.requestAdapter({ powerPreference: 'high-performance' })) ??
      (await gpu.requestAdapter({ featureLevel: 'compatibility' }));
    if (!adapter) {
      throw new ZkraftError('backend_unavailable', 'no GPU was found', { field: 'backend', remedy: advice });
    }
    const { maxStorageBufferBindingSize, maxBufferSize, maxStorageBuffersPerShaderStage } = adapter.limits;
    const device = await adapter.requestDevice({
      requiredLimits: { maxStorageBufferBindingSize, maxBufferSize, maxStorageBuffersPerShaderStage },
      requiredFeatures: isProfiled && adapter.features.has('timestamp-query') ? ['timestamp-query'] : [],
    });
    return new Gpu(device, reportOf(adapter));
  }

  private constructor(device: GPUDevice, report: AdapterReport) {
    this.device = device;
    this.report = report;
    this.lost = device.lost.then(({ reason, message }) => `${reason}: ${message}`);
    this.#openErrorScopes();
  }

  /** Time for which the GPU has been running its current submission. 0 if it has none. */
  get busyMs(): number {
    return this.#unfinished.length === 0 ? 0 : performance.now() - this.#progressAtMs;
  }

  /**
   * Runs work that succeeds or fails as a whole, such as a call or the loading of a key. Rejects if the work causes a
   * WebGPU error or throws, and then calls `cleanUp` and destroys the buffers that it created. No error is left.
   *
   * Operations may be nested, but must not overlap otherwise. The buffers of an inner one that succeeded outlive a
   * failure of the outer one.
   */
  async operation<T>(work: () => Promise<T>, cleanUp?: () => void): Promise<T> {
    const outer = this.#created;
    const created: GPUBuffer[] = [];
    this.#created = created;
    try {
      const result = await work();
      await this.#checkErrors();
      return result;
    } catch (error) {
      // If one of several shaders has failed, the others are still being compiled.
      await this.#lastCompilation;
      // A lack of memory also makes the work fail in other ways.
      const reported = await this.#checkErrors().catch((reason: unknown) => reason);
      cleanUp?.();
      for (const buffer of created) buffer.destroy();
      await this.#checkErrors().catch(() => undefined);
      throw reported instanceof GpuMemoryError ? reported : error;
    } finally {
      this.#created = outer;
    }
  }

  /**
   * Compiles a shader, whose entry point is `main`, or returns the cached kernel. Shaders compile one at a time, so that
   * a deadline measures and names one shader.
   */
  kernel(shader: Shader): Promise<Kernel> {
    let kernel = this.#kernels.get(shader.source);
    if (kernel === undefined) {
      kernel = this.#lastCompilation.then(() => this.#compile(shader));
      this.#lastCompilation = kernel.catch(() => undefined);
      this.#kernels.set(shader.source, kernel);
    }
    return kernel;
  }

  async #compile(shader: Shader): Promise<Kernel> {
    await this.onCompiling?.(shader.name);
    const buffers = shader.buffers.map(() => this.buffer(PLACEHOLDER_BYTES));
    try {
      const kernel = await Kernel.compile(this.device, shader);
      // Some drivers, such as lavapipe, generate the code at the first dispatch. With all numbers 0, it has no work.
      await this.run([{ kernel, buffers, numbers: [0, 0] }]);
      return kernel;
    } catch (cause) {
      if (cause instanceof GpuMemoryError) {
        // That is not the shader's fault, so a later attempt can succeed.
        this.#kernels.delete(shader.source);
        throw cause;
      }
      const name = this.report.device || this.report.vendor;
      const problem = `the GPU (${name}) cannot compile the shader ${shader.name} ("${messageOf(cause)}")`;
      const remedy = 'update its driver or use the wasm backend';
      throw new ZkraftError('backend_unavailable', problem, { field: 'backend', cause, remedy });
    } finally {
      for (const buffer of buffers) buffer.destroy();
      await this.onCompiling?.(undefined);
    }
  }

  /**
   * Creates a buffer that holds the given data, or a zeroed buffer of the given size in bytes (a multiple of 4). The
   * caller must destroy the buffer. If memory is short, the next `run`, or the `operation`, rejects with a
   * `GpuMemoryError`.
   */
  buffer(content: number | Uint8Array | Uint32Array): GPUBuffer {
    const size = typeof content === 'number' ? content : content.byteLength;
    const buffer = this.device.createBuffer({
      size,
      usage: GPUBufferUsage.STORAGE | GPUBufferUsage.COPY_SRC | GPUBufferUsage.COPY_DST,
    });
    this.#created?.push(buffer);
    if (typeof content !== 'number') this.write(buffer, content);
    return buffer;
  }

  write(buffer: GPUBuffer, content: Uint8Array | Uint32Array, at = 0): void {
    this.device.queue.writeBuffer(buffer, at, content as Uint8Array<ArrayBuffer>);
  }

  /** Overwrites buffers with zeros. Call this before destroying any buffer that holds witness-dependent data. */
  wipe(buffers: readonly GPUBuffer[]): void {
    // WebGPU drops a whole submission if one of its buffers is invalid, as after a failed allocation.
    for (const buffer of buffers) {
      const encoder = this.device.createCommandEncoder();
      encoder.clearBuffer(buffer);
      this.device.queue.submit([encoder.finish()]);
    }
  }

  /** Submits commands, which run in order, and resolves when the GPU has completed them. Reports no error. */
  submit(commands: readonly Command[]): Promise<void> {
    const { device } = this;
    const numbers = new Uint32Array((commands.length * NUMBERS_BYTES) / 4);
    const usage = GPUBufferUsage.UNIFORM | GPUBufferUsage.COPY_DST;
    const uniforms = device.createBuffer({ size: numbers.byteLength, usage });
    const encoder = device.createCommandEncoder();
    const timestamps = device.features.has('timestamp-query')
      ? new Timestamps(device, encoder, commands.length)
      : undefined;
    let pass: GPUComputePassEncoder | undefined;
    let bound: (Omit<Dispatch, 'numbers'> & { readonly group: GPUBindGroup }) | undefined;
    for (const [i, command] of commands.entries()) {
      if (timestamps || 'target' in command) {
        pass?.end();
        pass = undefined;
      }
      if ('kernel' in command) {
        const { kernel, buffers } = command;
        const [first, end] = command.numbers;
        numbers.set(command.numbers, (i * NUMBERS_BYTES) / 4);
        pass ??= encoder.beginComputePass(timestamps?.ofPass(kernel.name));
        pass.setPipeline(kernel.pipeline);
        // Creating a bind group takes longer than the rest of a dispatch.
        if (bound?.kernel !== kernel || bound.buffers !== buffers)
          bound = { kernel, buffers, group: kernel.bind(buffers, { buffer: uniforms, size: NUMBERS_BYTES }) };
        pass.setBindGroup(0, bound.group, [i * NUMBERS_BYTES]);
        const workgroups = Math.max(1, Math.ceil((end - first) / kernel.workgroupSize));
        const rows = Math.ceil(workgroups / WORKGROUPS_MAX);
        pass.dispatchWorkgroups(Math.ceil(workgroups / rows), rows);
      } else if (command.source) {
        encoder.copyBufferToBuffer(command.source.buffer, command.source.at, command.target, 0, command.bytes);
      } else encoder.clearBuffer(command.target, 0, command.bytes);
    }
    pass?.end();
    const readTimes = timestamps?.end();
    this.write(uniforms, numbers);
    device.queue.submit([encoder.finish()]);
    uniforms.destroy();
    readTimes?.().then(this.onProfile, () => undefined);
    if (this.#unfinished.length === 0) this.#progressAtMs = performance.now();
    const finish = (): void => {
      this.#unfinished.shift();
      this.#progressAtMs = performance.now();
    };
    const finished = device.queue.onSubmittedWorkDone().then(finish, finish);
    this.#unfinished.push(finished);
    return finished;
  }

  /** Resolves when at most one submission is unfinished, so that the next one keeps the GPU busy and delays nothing else. */
  async hasRoom(): Promise<void> {
    await this.#unfinished.at(-2);
  }

  /** Like `submit`, but rejects if there has been a WebGPU error. */
  async run(commands: readonly Command[]): Promise<void> {
    await this.submit(commands);
    await this.#checkErrors();
  }

  /** Returns the start of a buffer as the work that has been submitted so far leaves it. */
  async read(buffer: GPUBuffer, bytes = buffer.size): Promise<Uint8Array> {
    const copy = this.device.createBuffer({ size: bytes, usage: GPUBufferUsage.MAP_READ | GPUBufferUsage.COPY_DST });
    const encoder = this.device.createCommandEncoder();
    encoder.copyBufferToBuffer(buffer, 0, copy, 0, bytes);
    this.device.queue.submit([encoder.finish()]);
    await copy.mapAsync(GPUMapMode.READ);
    const content = new Uint8Array(copy.getMappedRange().slice(0));
    copy.unmap();
    this.wipe([copy]);
    copy.destroy();
    return content;
  }

  /** Destroys the device. Work that was already submitted still runs to completion. */
  async close(): Promise<void> {
    this.device.destroy();
    await this.lost;
  }

  #openErrorScopes(): void {
    for (const filter of ERROR_FILTERS.toReversed()) this.device.pushErrorScope(filter);
  }

  /** Rejects if there has been a WebGPU error since the previous check. WebGPU's own functions do not throw them. */
  async #checkErrors(): Promise<void> {
    const closed = ERROR_FILTERS.map(() => this.device.popErrorScope());
    this.#openErrorScopes();
    const [memory, ...others] = await Promise.all(closed);
    if (memory) throw new GpuMemoryError();
    const error = others.find(Boolean);
    if (error) throw new Error(`WebGPU error: ${error.message}`);
  }
}

/** A shader entry point compiled for one device, with its bind group layout. */
export class Kernel {
  readonly name: string;
  readonly pipeline: GPUComputePipeline;
  readonly workgroupSize: number;
  readonly #device: GPUDevice;
  readonly #layout: GPUBindGroupLayout;

  /** Compiles an entry point. Rejects with the compiler's first error message. */
  static async compile(device: GPUDevice, shader: Shader): Promise<Kernel> {
    const module = device.createShaderModule({ code: shader.source });
    const { messages } = await module.getCompilationInfo();
    const firstError = messages.find(({ type }) => type === 'error');
    if (firstError) throw new Error(`shader compilation failed at line ${firstError.lineNum}: ${firstError.message}`);
    const entries = [
      ...shader.buffers.map(({ writable }): GPUBufferBindingLayout => {
        return { type: writable ? 'storage' : 'read-only-storage' };
      }),
      { type: 'uniform', hasDynamicOffset: true } as const,
    ];
    const layout = device.createBindGroupLayout({
      entries: entries.map((buffer, binding) => ({ binding, visibility: GPUShaderStage.COMPUTE, buffer })),
    });
    const pipeline = await device.createComputePipelineAsync({
      layout: device.createPipelineLayout({ bindGroupLayouts: [layout] }),
      compute: { module, entryPoint: 'main' },
    });
    return new Kernel(device, pipeline, layout, shader);
  }

  private constructor(device: GPUDevice, pipeline: GPUComputePipeline, layout: GPUBindGroupLayout, shader: Shader) {
    this.name = shader.name;
    this.pipeline = pipeline;
    this.workgroupSize = workgroupSizeOf(shader);
    this.#device = device;
    this.#layout = layout;
  }

  bind(buffers: readonly GPUBuffer[], numbers: GPUBufferBinding): GPUBindGroup {
    const resources = [...buffers.map((buffer) => ({ buffer })), numbers];
    return this.#device.createBindGroup({
      layout: this.#layout,
      entries: resources.map((resource, binding) => ({ binding, resource })),
    });
  }
}

/** Extracts the workgroup size from a declaration such as `@workgroup_size(64) fn main(`. */
function workgroupSizeOf({ source }: Shader): number {
  const [, size] = /@workgroup_size\((\d+)\)\s*fn main\(/.exec(source) ?? [];
  if (size === undefined) throw new Error('the shader has no entry point main with a literal @workgroup_size');
  return Number(size);
}
