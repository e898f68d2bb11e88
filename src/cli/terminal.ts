/**
 * Command output: results, events, progress bars and tables.
 *
 * Results go to standard output, which contains only JSON under `--json`. Notes and progress go to standard error, and
 * progress bars appear only on a terminal.
 */
import { createRequire } from 'node:module';

export interface Progress {
  /** Sets the completed `fraction` (0 to 1) and a short `stage` label. */
  update(fraction: number, stage: string): void;
  stop(): void;
}

export class Terminal {
  readonly json: boolean;

  constructor(json: boolean) {
    this.json = json;
  }

  /** Prints the command's result: `value` as JSON if `--json` is set, and `lines` otherwise. */
  result(value: unknown, lines: readonly string[]): void {
    process.stdout.write(this.json ? `${JSON.stringify(value, null, 2)}\n` : `${lines.join('\n')}\n`);
  }

  /** Prints an event of a long-running command: `value` as a JSON line if `--json` is set, and `lines` otherwise. */
  event(value: Readonly<Record<string, unknown>>, lines: readonly string[]): void {
    process.stdout.write(this.json ? `${JSON.stringify(value)}\n` : `${lines.join('\n')}\n`);
  }

  /** Prints a message to standard error, unless `--json` is set. */
  note(line: string): void {
    if (!this.json) process.stderr.write(`${line}\n`);
  }

  progress(title: string): Progress {
    if (this.json || process.stderr.isTTY !== true) return { update: () => {}, stop: () => {} };
    const { Presets, SingleBar } = createRequire(import.meta.url)('cli-progress') as typeof import('cli-progress');
    const bar = new SingleBar(
      {
        format: `${title} [{bar}] {percentage}% {stage}`,
        stream: process.stderr,
        clearOnComplete: true,
        hideCursor: true,
      },
      Presets.rect,
    );
    bar.start(100, 0, { stage: '' });
    return {
      update: (fraction, stage) => bar.update(Math.min(100, Math.floor(fraction * 100)), { stage }),
      stop: () => bar.stop(),
    };
  }
}

/** Formats rows as left-aligned columns, each as wide as its widest cell. */
export function table(head: readonly string[] | undefined, rows: readonly (readonly string[])[]): string[] {
  const all = head === undefined ? rows : [head, ...rows];
  const widths: number[] = [];
  for (const row of all) {
    for (const [i, cell] of row.entries()) widths[i] = Math.max(widths[i] ?? 0, cell.length);
  }
  return all.map((row) =>
    row
      .map((cell, i) => cell.padEnd(widths[i] ?? 0))
      .join('  ')
      .trimEnd(),
  );
}
