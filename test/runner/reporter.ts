/** A node:test reporter that writes one prefixed line of JSON per result, for `run-file.ts` to parse. */
import type { TestEvent } from 'node:test/reporters';
import { inspect } from 'node:util';

/** Line prefix that distinguishes test results from other output of the test process. */
export const RESULT_PREFIX = '\u001eresult ';

/** The last line, which shows that the process did not exit before its tests had run. */
export const END_LINE = '\u001eend';

/** The `detail` of a test that was skipped without a reason. */
export const NO_REASON = 'not for this platform';

export interface TestResult {
  readonly title: string;
  /** The test's file, if several share the process. */
  readonly path?: string;
  readonly status: 'passed' | 'failed' | 'skipped';
  readonly durationMs: number;
  /** The error of a failed test, or the reason for skipping. */
  readonly detail?: string;
  /** The failure type that node:test reports, such as `testCodeFailure` or `hookFailed`. */
  readonly failureType?: string;
}

export default async function* reporter(events: AsyncIterable<TestEvent>): AsyncGenerator<string> {
  const line = (result: TestResult): string => `${RESULT_PREFIX}${JSON.stringify(result)}\n`;
  let path: string | undefined;
  for await (const { type, data } of events) {
    if (type === 'test:start' && /^test\/\S+\.test\.ts$/.test(data.name)) path = data.name;
    // Print diagnostics, except those of the form "pass 12", which are node:test's own summary.
    if (type === 'test:diagnostic' && !/^\w+ [\d.]+$/.test(data.message)) yield `${data.message}\n`;
    if (type !== 'test:pass' && type !== 'test:fail') continue;
    const test = { title: data.name, path, durationMs: data.details.duration_ms };
    if (type === 'test:fail') {
      const { cause, message, failureType } = data.details.error as Error & { failureType?: string };
      if (failureType === 'subtestsFailed') continue;
      yield line({ ...test, status: 'failed', failureType, detail: inspect(cause ?? message, { depth: 1 }) });
    } else if (data.skip !== undefined) {
      yield line({ ...test, status: 'skipped', detail: data.skip === true ? NO_REASON : String(data.skip) });
    } else if (data.details.type !== 'suite') {
      yield line({ ...test, status: 'passed' });
    }
  }
  yield `\n${END_LINE}\n`;
}
