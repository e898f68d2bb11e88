/** The arguments and results of snarkjs's functions. */
import { concatBytes } from '../../common/core/index.ts';
import type { FileSource } from '../types.ts';

/** A path, a `file:` URL, the contents of a file, or one of snarkjs's file objects (`mem`, `bigMem` or `file`). In a browser, a string is a URL. */
export type ZKArtifact =
  | FileSource
  | { readonly type: string; readonly data?: Uint8Array | Uint8Array[]; readonly fileName?: string };

/** Unwraps a snarkjs file object. Any other value is returned unchanged, for the prover to validate. */
export function toFileSource(artifact: ZKArtifact): FileSource {
  const { type, data, fileName } = (artifact ?? {}) as Exclude<ZKArtifact, FileSource>;
  if (type === 'bigMem' && Array.isArray(data)) return concatBytes(data);
  if (type === 'mem') return data as FileSource;
  if (type === 'file') return fileName as FileSource;
  return artifact as FileSource;
}

/** A proof in snarkjs JSON format. Coordinates are decimal strings. */
export interface Groth16Proof {
  pi_a: string[];
  pi_b: string[][];
  pi_c: string[];
  protocol: string;
  curve: string;
}

/** Decimal strings, in the circuit's order. */
export type PublicSignals = string[];

/** A logger such as `console`. */
export interface Logger {
  debug?(message: string): void;
  info?(message: string): void;
  error?(message: string): void;
}

export interface ProofWithSignals {
  proof: Groth16Proof;
  publicSignals: PublicSignals;
}
