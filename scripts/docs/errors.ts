/** Generates the error code reference. */
import { ERROR_TABLE } from '../../src/common/index.ts';
import { page, table } from './page.ts';

export function errorsPage(): string {
  return page('Errors', '`src/common/core/error-table.ts`', [
    'Every error has one of these codes. It appears in the `code` field of an HTTP error or a failed task, in the',
    '`zkraft-error-bin` trailer of a gRPC status, and in brackets after a CLI error message. If an error is retryable, the',
    'same request can succeed later.',
    '',
    'A `ZkraftError`, an HTTP error and the error of a command with `--json` can also have a `field`, a `remedy` and',
    '[`details`](sdk.md#errordetails). The remedy is the advice in the message, or else the general remedy below. A failed',
    'task or circuit registration keeps only its code and its message, so its error has the general remedy and no details.',
    'Programs should not match messages or remedies, whose wording can change.',
    '',
    "Exit codes: 1 general failure, 2 invalid input or usage, 3 the proof or key does not verify, a tree differs from its contract or a benchmark's gate fails, 4 a required",
    'service or resource is unavailable or a gate cannot decide, 130 interrupted.',
    '',
    'Exit code 0 means that the command did all that was asked, or that this was already done. A command fails if only some of its',
    'proofs succeed, or if it cannot write its output. It also rejects an empty argument, such as an unset shell variable, except',
    'where that clears a setting, a description or a list. In these cases, the exit code is still 0:',
    '',
    '- A list is empty, or has another page. The command then says how to get that page.',
    '- A command shows a task or a registration that has failed, or a key that is absent from a sparse tree.',
    '- A command removes an entry, an upload or a login that is already absent.',
    '- A command only queues work, such as `submit --no-wait`, `tasks resubmit` or `webhooks retry`.',
    '- A file of leaves or entries is empty, or `trees follow --once` finds no event. The command prints a warning.',
    '- A signal stops a running service, or the reader of a pipe closes it.',
    '',
    ...table(
      ['code', 'HTTP', 'gRPC', 'exit', 'retryable', 'meaning', 'general remedy'],
      Object.entries(ERROR_TABLE).map(([code, row]) => [
        `\`${code}\``,
        String(row.http),
        row.grpc,
        String(row.exit),
        row.retryable ? 'yes' : 'no',
        row.text,
        row.remedy ?? '',
      ]),
    ),
  ]);
}
