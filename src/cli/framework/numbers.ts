/** Parses the flags that are numbers: depths, threads and indices. */
import { SPARSE_DEPTH_MAX, THREADS_MAX, ZkraftError } from '../../common/index.ts';
import { usageError } from './options.ts';

/** Parses one tree depth: from 2 to 254 if `kind` is sparse, and otherwise from 1 to 32. */
export function parseDepth(text: string, flag: string, kind?: string): number {
  const min = kind === 'sparse' ? 2 : 1;
  const max = kind === 'sparse' ? SPARSE_DEPTH_MAX : 32;
  if (/^[1-9]\d*$/.test(text) && Number(text) >= min && Number(text) <= max) return Number(text);
  throw new ZkraftError('invalid_depth', `--${flag} must be an integer from ${min} to ${max}, got ${text}`, {
    field: flag,
  });
}

/** Parses `--threads`, if it is present. */
export function parseThreads(text: string | number | undefined): number | undefined {
  if (text === undefined) return undefined;
  if (/^\d+$/.test(String(text)) && Number(text) <= THREADS_MAX) return Number(text);
  throw usageError(`--threads must be an integer from 0 to ${THREADS_MAX}, got ${text}`, 'threads');
}

/** Parses a list such as `8,16` into distinct depths from 1 to 32. */
export function parseDepths(text: string, flag: string): number[] {
  return [...new Set(text.split(',').map((part) => parseDepth(part.trim(), flag)))];
}

/** Parses a leaf index, which the caller must check against the tree size. The error omits `text`, which may be a leaf. */
export function parseIndex(text: string, flag: string): number {
  if (/^\d{1,10}$/.test(text)) return Number(text);
  throw new ZkraftError('invalid_leaf_index', `--${flag} must be a non-negative integer of at most 10 digits`, {
    field: flag,
  });
}
