/** Formats the parts of a task that its owner and an operator both see. */
import type { TaskTimings } from '../../../client/index.ts';

/** Formats a task's total time, followed by its stages. */
export const timingsText = ({ total, ...stages }: TaskTimings): string =>
  `${total} ms: ${Object.entries(stages)
    .map(([stage, ms]) => `${stage} ${ms}`)
    .join(', ')}`;
