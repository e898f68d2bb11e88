import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runInNewContext } from 'node:vm';
import { createClient } from '../../src/client/index.ts';
import { errorResponse } from '../../src/common/http/error-response.ts';
import { ZkraftError } from '../../src/common/index.ts';
import { fromErrorDetail, fromServiceError, toErrorDetail, toServiceError } from '../../src/common/rpc/index.ts';

const details = { expected: 2, chain: [{ template: 'Main', line: 4 }] };
const specific = new ZkraftError('invalid_input', 'a is short; b is too', { field: 'a', remedy: 'pad it', details });
const general = new ZkraftError('tree_name_taken', 'the name t is taken');

/** Returns the error with which the SDK rejects for a response. */
const received = (body: object): Promise<ZkraftError> =>
  createClient({ url: 'http://127.0.0.1:1', fetch: async () => Response.json(body, { status: 400 }) })
    .getTree('t')
    .then(
      () => assert.fail('no error'),
      (error) => error,
    );

test("a message ends with the error's own remedy, but not with the general remedy of its code", () => {
  assert.deepEqual(
    [specific, general].map(({ message, problem, remedy }) => [message, problem, remedy]),
    [
      ['a is short; b is too; pad it', 'a is short; b is too', 'pad it'],
      ['the name t is taken', 'the name t is taken', 'choose another name'],
    ],
  );
});

test('the remedy and the details survive JSON, gRPC and HTTP', async () => {
  const partsOf = (e: ZkraftError) => [e.code, e.field, e.message, e.problem, e.remedy, e.details];
  for (const error of [specific, general]) {
    const copies = [
      ZkraftError.fromJSON(JSON.parse(JSON.stringify(error))),
      fromServiceError(toServiceError(error)),
      await received(errorResponse(error, 'r')),
    ];
    for (const copy of copies) assert.deepEqual(partsOf(copy), partsOf(error));
  }
  assert.equal(errorResponse(new ZkraftError('data_corrupt', 'x', { details }), 'r').details, undefined);
});

test("a peer's unknown, malformed or oversized remedy and details are dropped", async () => {
  for (const [remedy, sent] of [
    ['\x1b[2J', { worker: 'w; reboot', expected: -1, given: '1', position: 0.5, unknown: 1 }],
    ['x'.repeat(1_001), { chain: new Array(34).fill(details.chain[0]), conflict: 'x'.repeat(129) }],
    ['', { chain: [null] }],
    ['', { chain: [{ template: 'T', line: 1, text: 'x' }] }],
    ['', null],
  ] as const) {
    const errors = [
      await received({ ...errorResponse(general, 'r'), remedy, details: sent }),
      ...[JSON.stringify(sent), '{'].map((detailsJson) =>
        fromErrorDetail({ ...toErrorDetail(general), remedy, detailsJson }),
      ),
    ];
    for (const { message, remedy, details } of errors)
      assert.deepEqual([message, remedy, details], [general.message, general.remedy, {}]);
  }
});

test('an error of another realm keeps its message, and a failed allocation is recognized', () => {
  const from = (message: string) => ZkraftError.from(runInNewContext('new RangeError(message)', { message }));
  assert.equal(from('too long').problem, 'too long');
  assert.equal(from('Array buffer allocation failed').code, 'out_of_memory');
});
