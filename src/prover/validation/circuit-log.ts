/** Reads the output of a circuit's `log()` calls, for `zkraft prove --debug` and the drop-in. No service uses this module. */
import { runInChild } from '../threads/child.ts';
import type { CircuitInput } from '../types.ts';
import { WitnessCalculator } from '../witness/index.ts';
import { cloneableInput } from '../witness/input.ts';

export interface CircuitLogOptions {
  /** Receives each line as printable ASCII, without a line feed. A line can contain private values. */
  readonly onLine: (line: string) => void;
  readonly signal?: AbortSignal | undefined;
  /** Default: one hour. */
  readonly timeoutMs?: number | undefined;
}

/** Limits on the output, which a calculator can produce faster than the calling thread takes it. */
const LINES_MAX = 100_000;
const CHARS_MAX = 2 ** 24;

/**
 * Runs a witness calculator in a separate thread, reports its `log()` output, and discards the witness. The output ends
 * with a notice after 100,000 lines or 16 MiB. Rejects as `Prover.prove` does if the witness cannot be computed, but
 * reports the earlier lines first.
 */
export async function readCircuitLog(
  wasm: Uint8Array,
  input: CircuitInput,
  { onLine, signal, timeoutMs = 3_600_000 }: CircuitLogOptions,
): Promise<void> {
  await runInChild<typeof runWithLog>(
    { moduleUrl: import.meta.url, exportName: 'runWithLog', args: { wasm, input: cloneableInput(input) } },
    { child: 'thread', activity: 'the witness calculation', signal, timeoutMs, onProgress: onLine },
  );
}

/** Like `readCircuitLog`, on the calling thread. */
export async function runWithLog(
  {
    wasm,
    input,
    rewrite = true,
  }: { readonly wasm: Uint8Array; readonly input: CircuitInput; readonly rewrite?: boolean },
  report: (line: string) => void,
): Promise<void> {
  let line = '';
  let lines = 0;
  let chars = 0;
  let isFull = false;
  const onLog = (text: string): void => {
    if (isFull) return;
    chars += text.length;
    isFull = lines === LINES_MAX || chars > CHARS_MAX;
    if (isFull) report('(further log() output is omitted)');
    else if (text !== '\n') line += text;
    else {
      report(line);
      line = '';
      lines += 1;
    }
  };
  new WitnessCalculator(wasm, undefined, { rewrite }).run(input, { onLog }).values.fill(0);
}
