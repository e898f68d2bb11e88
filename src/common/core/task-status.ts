/** The statuses of a task. */

export const TASK_STATUSES = ['pending', 'assigned', 'in_progress', 'completed', 'failed', 'cancelled'] as const;
export type TaskStatus = (typeof TASK_STATUSES)[number];

export const TERMINAL_STATUSES = ['completed', 'failed', 'cancelled'] as const;
export type TerminalStatus = (typeof TERMINAL_STATUSES)[number];
export const isTerminal = (status: string): boolean => TERMINAL_STATUSES.includes(status as TerminalStatus);

/** The statuses by which single tasks and batches are listed and counted together. */
export const SUBMISSION_STATUSES = ['unfinished', 'completed', 'failed', 'cancelled'] as const;
export type SubmissionStatus = (typeof SUBMISSION_STATUSES)[number];
