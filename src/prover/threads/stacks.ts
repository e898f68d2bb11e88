/** Keeps the origin of an error that a thread or a child process reports. */
import { type ErrorJson, ZkraftError } from '../../common/core/index.ts';

export interface PackedError extends ErrorJson {
  /** The lines of the original stack trace that name a function and its position. They contain no values. */
  readonly frames?: string;
}

function framesOf(thrown: unknown): string {
  const { stack, message } = Object(thrown);
  // A message can contain lines that look like frames.
  return (
    String(stack)
      .replace(message, '')
      .match(/\n {4}at .*/g)
      ?.join('') ?? ''
  );
}

/** Converts any thrown value to a message. The causes of an error are omitted, because they can quote private input. */
export function packError(thrown: unknown): PackedError {
  const error = ZkraftError.from(thrown);
  return { frames: (error.code === 'internal' && framesOf(error.cause)) || framesOf(thrown), ...error.toJSON() };
}

/** Returns the error of `packError`, with the stack trace of the place where it was thrown. */
export function unpackError(packed: PackedError): ZkraftError {
  const error = ZkraftError.fromJSON(packed);
  if (!packed.frames) return error;
  const stack = `${error.name}: ${error.message}${packed.frames}`;
  // Logs and the command line show the cause of an internal error.
  if (error.code === 'internal') error.cause = Object.assign(new Error(error.message), { stack });
  return Object.assign(error, { stack });
}

/** Returns the Node flags that make a thread or a child process use source maps if this thread does. */
export const sourceMapFlags = (): string[] => (process.sourceMapsEnabled ? ['--enable-source-maps'] : []);
