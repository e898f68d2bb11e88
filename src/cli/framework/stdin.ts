/** Reads values from standard input, which keeps them out of the command line. */
import { addAbortSignal } from 'node:stream';
import { decodeChunks, splitLines, type ZkraftError } from '../../common/index.ts';
import { usageError } from './options.ts';
import type { CommandContext } from './run.ts';

/** Enough for the keys of one change. */
const STDIN_CHARS_MAX = 128 * 4096;

export type InputContext = Pick<CommandContext, 'terminal' | 'signal'>;

const stdinTooLong = (noun: string): ZkraftError =>
  usageError(`standard input is too long for the ${noun}; the limit is ${STDIN_CHARS_MAX} characters`);

/** Returns the first line of a pipe or a file on standard input, without waiting for more. */
export async function readStdinLine(noun: string, signal: AbortSignal): Promise<string> {
  const texts = decodeChunks(addAbortSignal(signal, process.stdin));
  for await (const [line = ''] of splitLines(texts, STDIN_CHARS_MAX, () => stdinTooLong(noun))) return line;
  return '';
}

/** Like `readStdinText`, without surrounding white space. */
export const readStdin = async (...args: Parameters<typeof readStdinText>): Promise<string> =>
  (await readStdinText(...args)).trim();

/** Returns standard input. Reads only one line of a terminal, unless `isWhole` is set. */
export async function readStdinText(
  noun: string,
  { terminal, signal }: InputContext,
  isWhole = false,
): Promise<string> {
  const { stdin } = process;
  if (stdin.isTTY) terminal.note(`Enter the ${noun}:`);
  signal.addEventListener('abort', () => stdin.destroy(signal.reason));
  let text = '';
  // A terminal stays open, because a command that has read a value may then ask a question.
  for await (const chunk of decodeChunks(stdin.iterator({ destroyOnReturn: !stdin.isTTY }))) {
    text += chunk;
    if (text.length > STDIN_CHARS_MAX) throw stdinTooLong(noun);
    if (stdin.isTTY && !isWhole) break;
  }
  stdin.pause();
  return text;
}
