/** Tests how a mapping is validated, and what it receives. The logs are encoded by hand, as the ABI specification describes. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { type Log, RangeLimit } from '../../src/client/follow/evm-node.ts';
import { compileMapping, type MappedEvent, type Mapping } from '../../src/client/follow/mapping.ts';

const ADDRESS = `0x${'ab'.repeat(20)}`;
const word = (value: bigint | number | string) => BigInt.asUintN(256, BigInt(value)).toString(16).padStart(64, '0');
const compile = (mapping: unknown) =>
  compileMapping({ address: ADDRESS, mapping: mapping as Mapping }, { kind: 'fixed', zero_value: '7' });
/** Omits the members of structs that are given by position. */
function byName(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(byName);
  if (typeof value !== 'object') return value;
  return Object.fromEntries(Object.entries(Object(value)).flatMap(([k, v]) => (/^\d/.test(k) ? [] : [[k, byName(v)]])));
}

it('a mapping receives structs, arrays and small integers in the documented form', async () => {
  const events: MappedEvent[] = [];
  const { filter, changesOf } = await compile({
    events: ['E(address indexed a, uint8[] indexed h, tuple(uint8 n, (bytes2 b) one)[] items, int8 i, bool f, string)'],
    map: (event, { keccak256, zeroValue }) =>
      events.push(event) && [{ leaf: keccak256(0n) >> 8n }, { leaf: zeroValue }],
  } as Mapping);
  const data = [128, -2, 1, 224, 1, 5, 0xbeefn << 240n, 2, 0x6869n << 240n];
  const topics = [filter.topics[0]?.[0], `0x${word(ADDRESS)}`, `0x${word(9)}`];
  const changes = changesOf({ topics, data: `0x${data.map(word).join('')}` } as unknown as Log);
  assert.deepEqual(byName(events), [
    { name: 'E', args: { a: ADDRESS, h: `0x${word(9)}`, items: [{ n: 5n, one: { b: '0xbeef' } }], i: -2n, f: true } },
  ]);
  assert.equal(events[0]?.args[5], 'hi');
  assert.deepEqual(
    changes.map(({ leaf }) => leaf),
    [0x290decd9548b62a8d60345a988386fc84ba6bc95484008f6362f93160ef3e5n, 7n],
  );
});

it('a filter becomes topics, and the arguments of the root call its calldata', async () => {
  const { filter, rootCall } = await compile({
    events: ['A(uint256 indexed x, uint256 indexed group)', 'A(bytes32 indexed y, uint8, uint256 indexed group)'],
    filter: { group: 3 },
    root: { call: 'allowance(address owner, address) view returns (uint256)', args: [ADDRESS, ADDRESS] },
    map: () => [],
  });
  assert.deepEqual([filter.topics[0]?.length, ...filter.topics.slice(1)], [2, null, [`0x${word(3)}`]]);
  assert.equal(rootCall, `0xdd62ed3e${word(ADDRESS).repeat(2)}`);
});

it('an invalid mapping is rejected with its defect', async () => {
  const events = ['A(uint256 indexed g, uint256 x)'];
  for (const [fields, message] of [
    [{ events: [] }, /must be an object with events/],
    [{ map: undefined }, /must be an object with events/],
    [{ roots: {} }, /unknown field roots/],
    [{ events: ['A(Point p)'] }, /but has "A\(Point p\)".*inline tuple/],
    [{ events: [...events, ...events] }, /twice/],
    [{ root: 'root()' }, /not of the form/],
    [{ root: { call: 'rootOf(uint256)' } }, /one value in root.args/],
    [{ filter: { x: 1n } }, /x, which is not an indexed argument of A/],
    [{ filter: { g: 'one' } }, /do not have the types/],
    [{ filter: { g: 1n }, events: [...events, 'B(bool indexed b, uint256 indexed g)'] }, /same position/],
  ] as const) {
    await assert.rejects(compile({ events, map: () => [], ...fields }), { field: 'mapping', message });
  }
});

it('the range settles at a limit, and grows again when the limit is gone', () => {
  const range = new RangeLimit();
  const refusals = (limit: number, reads: number): number =>
    Array.from({ length: reads }, () => {
      const { blocks } = range;
      if (blocks > limit) range.recordFailure(blocks, true);
      else range.recordSuccess(blocks);
      return blocks > limit;
    }).filter(Boolean).length;
  for (const limit of [2_000, 10, 1, 500]) {
    refusals(limit, 80);
    assert.ok(refusals(limit, 330) <= 11, `limit ${limit}`);
    assert.ok(range.blocks === limit || range.blocks === limit + 1, `${range.blocks} for limit ${limit}`);
  }
});
