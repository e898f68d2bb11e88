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
    'Exit codes: 1 general failure, 2 invalid input or usage, 3 the proof or key does not verify or a tree differs from its contract, 4 a required',
    'service or resource is unavailable, 130 interrupted.',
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
