/** Records the memory in which setups keep their secrets. */

/** Returns the WebAssembly memories and shared buffers that this thread allocates during `run`. */
export const trackAllocations = async (run: (memories: readonly WebAssembly.Memory[]) => Promise<unknown>) => {
  const [memories, buffers]: [WebAssembly.Memory[], SharedArrayBuffer[]] = [[], []];
  const { SharedArrayBuffer: Buffers } = globalThis;
  const { Memory } = WebAssembly;
  globalThis.SharedArrayBuffer = class extends Buffers {
    constructor(byteLength: number) {
      super(byteLength);
      // Skip Piscina's message counters, which are too small to hold a scalar.
      if (byteLength >= 32) buffers.push(this);
    }
  } as SharedArrayBufferConstructor;
  WebAssembly.Memory = class extends Memory {
    constructor(descriptor: ConstructorParameters<typeof Memory>[0]) {
      super(descriptor);
      memories.push(this);
    }
  };
  try {
    await run(memories);
  } finally {
    globalThis.SharedArrayBuffer = Buffers;
    WebAssembly.Memory = Memory;
  }
  return { memories, buffers };
};

export const isZero = (bytes: Uint8Array): boolean => Buffer.from(bytes).equals(Buffer.alloc(bytes.length));
