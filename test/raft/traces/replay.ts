/** Finds and replays etcd's scripts. All output except log lines must match exactly. */
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { confchangeScript } from './confchange-script.ts';
import { type Directive, parseScript } from './datadriven.ts';
import { interactionScript } from './interaction-script.ts';
import { quorumScript } from './quorum-script.ts';

type Interpreter = (directive: Directive) => string;

export interface Script {
  /** Path relative to the trace directory. */
  readonly name: string;
  readonly path: string;
  /**
   * Functions that create an interpreter, keyed by variant name, such as `jitter 0`. The script must pass with every
   * interpreter.
   */
  readonly variants: Readonly<Record<string, () => Interpreter>>;
}

/** One variant for each number of ticks (0 to 2) that randomization can add to the three-tick election timeout. */
const INTERACTION: Script['variants'] = Object.fromEntries(
  [0, 1, 2].map((jitter) => [`jitter ${jitter}`, () => interactionScript(jitter)]),
);

const DIRECTORIES: readonly (readonly [directory: string, variants: Script['variants']])[] = [
  ['testdata', INTERACTION],
  ['quorum', { once: quorumScript }],
  ['confchange', { once: confchangeScript }],
];

/** Lists the scripts in a checkout of etcd-io/raft, skipping absent directories. */
export function findScripts(root: string): Script[] {
  return DIRECTORIES.flatMap(([directory, variants]) => {
    const path = join(root, directory);
    if (!existsSync(path)) return [];
    return readdirSync(path, { recursive: true, encoding: 'utf8' })
      .filter((name) => name.endsWith('.txt'))
      .sort()
      .map((name) => ({ name: `${directory}/${name.replaceAll('\\', '/')}`, path: join(path, name), variants }));
  });
}

const LOG_LINE = /^\s*(?:DEBUG|INFO|WARN|WARNING|ERROR|FATAL|PANIC)\b/;

/** Removes log lines, trailing whitespace and the `ok` placeholder that stands for empty output. */
export function withoutLogLines(output: string): string {
  const lines = output
    .split('\n')
    .map((line) => line.trimEnd())
    .filter((line) => !LOG_LINE.test(line));
  while (lines.at(-1) === '') lines.pop();
  const text = lines.join('\n');
  return text === 'ok' ? '' : text;
}

export interface Mismatch {
  readonly line: number;
  readonly command: string;
  readonly expected: string;
  readonly actual: string;
}

/** Replays a script and returns the first mismatch, if any. */
export function replay(text: string, execute: Interpreter): Mismatch | undefined {
  for (const directive of parseScript(text)) {
    const expected = withoutLogLines(directive.expected);
    let actual: string;
    try {
      actual = withoutLogLines(execute(directive));
    } catch (error) {
      actual = `threw ${(error as Error).stack}`;
    }
    if (actual !== expected) return { line: directive.line, command: directive.command, expected, actual };
  }
  return undefined;
}

export function replayFile(script: Script, variant: string): Mismatch | undefined {
  return replay(readFileSync(script.path, 'utf8'), (script.variants[variant] as () => Interpreter)());
}
