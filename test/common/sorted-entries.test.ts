import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { type EntryOptions, type EntrySource, openEntries, R, SortedEntries } from '../../src/common/index.ts';
import { fc } from '../support/fast-check.ts';
import { memoryFile } from '../support/memory-file.ts';

async function read(source: EntrySource, depth = 254): Promise<bigint[][]> {
  const entries = await SortedEntries.read(source, depth);
  return Array.from({ length: entries.size }, (_, i) => [entries.key(i), entries.value(i)]);
}

const file = (content: string, options: EntryOptions = {}, name = 'f'): EntrySource => ({
  open: () => openEntries(memoryFile(content, name), options),
});

describe('SortedEntries', () => {
  it('puts distinct entries in path order, whatever prefixes the keys share', async () => {
    const bits = fc.uniqueArray(fc.nat(252), { maxLength: 3 });
    const pathOf = (key: bigint) => [...key.toString(2).padStart(254, '0')].reverse().join('');
    await fc.assert(
      fc.asyncProperty(fc.bigInt(0n, 2n ** 253n - 1n), fc.array(bits, { size: 'medium' }), async (prefix, flips) => {
        const keys = flips.map((list) => list.reduce((key, bit) => key ^ (1n << BigInt(bit)), prefix));
        const expected = [...new Set(keys)].sort((a, b) => (pathOf(a) < pathOf(b) ? -1 : 1));
        assert.deepEqual(
          await read([...keys, ...keys].map((key) => ({ key, value: R - 1n - key }))),
          expected.map((key) => [key, R - 1n - key]),
        );
      }),
    );
  });

  it('rejects a key with two values, and names both lines [mutant:import-two-values]', async () => {
    const message = /^f, line 2 and f, line 5 give one key two different values/;
    await assert.rejects(read(file('key,value\n0xaB,1\n5,1\n\n171,2\n')), { code: 'invalid_entry', message });
  });

  it('names the two keys that need the deepest tree, and that depth', async () => {
    const entries = [1n, 2n, 1n + 2n ** 70n, 2n + 2n ** 100n].map((key) => ({ key }));
    for (const depth of [64, 101]) {
      const message = /entries\[1\] and entries\[3\].* at least 102 /;
      await assert.rejects(read(entries, depth), { code: 'key_collision', message });
    }
    assert.equal((await read(entries, 102)).length, 4);
    await assert.rejects(read([{ key: 0n }, { key: 2n ** 253n }]), /no depth can/);
  });

  it('rejects a source that is not a list of entries or has too many, and stops when it is cancelled', async () => {
    await assert.rejects(read([{ key: 1n }, { key: R }]), { code: 'invalid_entry', field: 'entries[1].key' });
    await assert.rejects(read([{ key: 1n, value: null as never }]), { field: 'entries[0].value' });
    await assert.rejects(read('list.csv' as never), { code: 'invalid_entry', field: 'entries' });
    async function* batches() {
      yield new Array(2 ** 22 + 1);
    }
    await assert.rejects(read({ open: async () => ({ batches, locate: String }) }), { code: 'tree_full' });
    await assert.rejects(SortedEntries.read([], 64, AbortSignal.abort()), { code: 'cancelled' });
  });
});

describe('openEntries', () => {
  for (const [title, source, values] of [
    ['an export', file('2,20\n3,30\n'), [20n, 30n]],
    ['columns named key and value', file('Value,note,Key\r\n30,x,3\r\n20,y,0x2'), [20n, 30n]],
    ['rows that omit an unused cell', file('key,value,note\n2,20\n3,30,x\n'), [20n, 30n]],
    ['JSON objects', file('[{"key":3,"value":"30"},{"key":2,"value":20}]'), [20n, 30n]],
    ['a map of addresses', file(`{"0x${'3'.padStart(40, '0')}":30,"0x${'2'.padStart(40, '0')}":"20"}`), [20n, 30n]],
    ['JSON pairs', file('[[3,30],[2,20]]'), [20n, 30n]],
    ['selected columns', file('a,b\n20,2\n30,3', { keyColumn: 'b', valueColumn: 1 }), [20n, 30n]],
    ['one key per line', file('# list\n3\n0x02\n'), [1n, 1n]],
    ['one named column', file('address\n3\n2\n', {}, 'f.csv'), [1n, 1n]],
    ['only the key column', file('address,reason\n3,x\n2,7\n', { keyColumn: 'address' }), [1n, 1n]],
  ] as const) {
    it(`reads ${title}`, async () => {
      assert.deepEqual(
        await read(source),
        values.map((value, i) => [BigInt(2 + i), value]),
      );
    });
  }

  it('reads the export of an empty tree', async () => {
    assert.deepEqual(await read(file('')), []);
  });

  it('asks for --key-column instead of guessing', async () => {
    for (const content of [
      'address,reason\n2,7',
      'key,amount\n2,7',
      '1,0xab\n2,0xcd',
      '1,2,3',
      '0xab,scam',
      '0xab,0xcd',
      '[["0xab","0xcd"]]',
      '[{"key":2},{"key":3,"value":30}]',
    ]) {
      await assert.rejects(read(file(content)), /--key-column/, content);
    }
  });

  it('does not take a damaged first key for a header', async () => {
    const address = `0x${'ab'.repeat(20)}`;
    for (const first of [`\u200b${address}`, `'${address}`, `eth:${address}`, '~123456789012']) {
      await assert.rejects(read(file(`${first}\n2\n`, {}, 'f.csv')), /f.csv, line 1: /, first);
      await assert.rejects(read(file(`x,${first}\ny,2\n`, { keyColumn: 2 })), /line 1: column 2 /, first);
    }
    assert.equal((await read(file(`holder,balance of ${address}\n2,7`, { keyColumn: 'holder' }))).length, 1);
  });

  it('warns if it ignores a column named value, finds no rows, or may take row numbers for keys', async () => {
    const warningOf = async (content: string, options = {}) =>
      String((await openEntries(memoryFile(content, 'f'), options)).warning);
    assert.match(await warningOf('address,value\n2,20', { keyColumn: 'address' }), /--value-column value/);
    assert.match(await warningOf('{"address":"2","tags":[]}', { keyColumn: 'address' }), /no entries/);
    assert.match(await warningOf('1,777\n2,888'), /--key-column 2/);
    assert.equal(await warningOf('1,777\n2,888', { keyColumn: 1, valueColumn: 2 }), 'undefined');
    assert.equal(await warningOf('2,888\n1,777'), 'undefined');
  });

  it('names the line or the element of a damaged key, but not the key', async () => {
    const message = /^f, line 2: the value is in scientific notation[^\d]+$/;
    await assert.rejects(read(file('5\n1.23E+47\n')), { code: 'invalid_entry', message });
    await assert.rejects(read(file('[[5,1],[5,2]]')), /f, element 0 and f, element 1/);
  });
});
