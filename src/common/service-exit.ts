/** The record of the error with which a service exited, as `zkraft status` quotes it. */
import type { ErrorCode, ZkraftError } from './core/index.ts';

export interface ServiceExit {
  /** The time of the exit, in ISO 8601. */
  readonly at: string;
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
export const describeExit = (subject: string, { at, message }: ServiceExit): string =>
  `${subject} exited at ${formatSecond(at)}: ${message}.`;

/** The remedy for a process of `zkraft cluster up` that has exited. */
export const LOCAL_RESTART = 'zkraft cluster up starts it again every few seconds.';
