/** The error of a worker that has no space for a circuit's files. The leader rebuilds it from the reported amounts. */
import { formatBytes, ZkraftError } from '../../common/core/index.ts';

const TEXTS = {
  disk_full: {
    field: 'data.dir',
    limit: "the worker's disk has room for",
    remedy: 'free space in its data.dir, or lower worker.cache_bytes_max so that it removes unused circuits',
  },
  artifact_too_large: {
    field: 'worker.cache_bytes_max',
    limit: "the worker's cache is limited to",
    remedy: 'raise worker.cache_bytes_max',
  },
};

export const isCacheSpaceCode = (code: unknown): code is keyof typeof TEXTS => Object.hasOwn(TEXTS, String(code));

export class CacheSpaceError extends ZkraftError {
  readonly neededBytes: number;
  readonly availableBytes: number;

  constructor(code: keyof typeof TEXTS, neededBytes: number, availableBytes: number) {
    const { field, limit, remedy } = TEXTS[code];
    const size = (bytes: number): string => `${bytes} bytes (${formatBytes(bytes)})`;
    super(code, `the circuit needs ${size(neededBytes)}, but ${limit} ${size(availableBytes)}`, { field, remedy });
    this.neededBytes = neededBytes;
    this.availableBytes = availableBytes;
  }
}
