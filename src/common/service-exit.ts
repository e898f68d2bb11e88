/** The record of the error with which a service exited, as `zkraft status` quotes it. */
import type { ErrorCode, ZkraftError } from './core/index.ts';

export interface ServiceExit {
  /** The time of the exit, in ISO 8601. */
  readonly at: string;
  /** If restarts keep failing with this code, the time of the first such exit. */
  readonly firstAt?: string;
  readonly code: ErrorCode;
  readonly message: string;
}

/** Omits the text of an unexpected error, which could quote a private input. */
export const serviceExitOf = ({ code, message }: ZkraftError, at: Date): ServiceExit => ({
  at: at.toISOString(),
  code,
  message: code === 'internal' ? 'an internal error, which its log describes' : message,
});

/** Removes the milliseconds from a time in ISO 8601. */
export const formatSecond = (at: string): string => at.replace(/\.\d+Z$/, 'Z');

/** Returns a sentence that says when and why `subject` exited. */
export function describeExit(subject: string, { at, firstAt = at, message }: ServiceExit): string {
  const first = formatSecond(firstAt);
  const last = formatSecond(at);
  const when = first === last ? first : `${first} and at each start since, most recently at ${last}`;
  return `${subject} exited at ${when}: ${message}.`;
}

/** The remedy for a process of `zkraft cluster up` that has exited. */
export const LOCAL_RESTART = 'zkraft cluster up starts it again every few seconds.';
