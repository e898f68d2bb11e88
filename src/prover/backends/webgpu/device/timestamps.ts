/** Times the dispatches of one submission with timestamp queries. */

/** The name for the time of a submission outside its dispatches. */
const BETWEEN = 'copies and wipes';

export class Timestamps {
  readonly #device: GPUDevice;
  readonly #encoder: GPUCommandEncoder;
  readonly #querySet: GPUQuerySet;
  readonly #names: string[] = [];

  /** Begins the timing of up to `passes` passes. */
  constructor(device: GPUDevice, encoder: GPUCommandEncoder, passes: number) {
    this.#device = device;
    this.#encoder = encoder;
    this.#querySet = device.createQuerySet({ type: 'timestamp', count: 2 * (passes + 2) });
    encoder.beginComputePass(this.ofPass(BETWEEN)).end();
  }

  ofPass(name: string): GPUComputePassDescriptor {
    const at = 2 * this.#names.length;
    this.#names.push(name);
    return {
      timestampWrites: { querySet: this.#querySet, beginningOfPassWriteIndex: at, endOfPassWriteIndex: at + 1 },
    };
  }

  /** Ends the timing. Call the result after the submission, for the milliseconds by name. */
  end(): () => Promise<Record<string, number>> {
    const [device, encoder] = [this.#device, this.#encoder];
    encoder.beginComputePass(this.ofPass(BETWEEN)).end();
    const size = 16 * this.#names.length;
    const resolved = device.createBuffer({ size, usage: GPUBufferUsage.QUERY_RESOLVE | GPUBufferUsage.COPY_SRC });
    const copy = device.createBuffer({ size, usage: GPUBufferUsage.MAP_READ | GPUBufferUsage.COPY_DST });
    encoder.resolveQuerySet(this.#querySet, 0, size / 8, resolved, 0);
    encoder.copyBufferToBuffer(resolved, 0, copy, 0, size);
    return async () => {
      await copy.mapAsync(GPUMapMode.READ);
      const stamps = new BigInt64Array(copy.getMappedRange());
      const since = (earlier: number, at: number): number => Number((stamps[at] ?? 0n) - (stamps[earlier] ?? 0n)) / 1e6;
      const times: Record<string, number> = {};
      for (const [i, name] of this.#names.entries()) {
        times[name] = (times[name] ?? 0) + since(2 * i, 2 * i + 1);
        if (i > 0) times[BETWEEN] = (times[BETWEEN] ?? 0) + since(2 * i - 1, 2 * i);
      }
      for (const each of [resolved, copy, this.#querySet]) each.destroy();
      return times;
    };
  }
}
