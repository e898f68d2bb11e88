/** Tests the parsers of typed rows and ranges, which the command line and the console share. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { parseIndices, readBatchItems } from '../../src/common/index.ts';
import { parsePastedRow, parsePastedValue } from '../../src/common/inputs/pasted-rows.ts';

it('a range has two forms, and anything else is refused without being quoted', () => {
  for (const text of ['0..2,7', '0-2, 7', ' 0 - 1 , 2..2,7 ']) assert.deepEqual(parseIndices(text, 'f'), [0, 1, 2, 7]);
  for (const text of ['', '987-5', '-987', '987-', '987...999', '987-988-989', '987,,1', '987 988', '0-987654']) {
    assert.throws(() => parseIndices(text, 'f'), { code: 'invalid_leaf_index', field: 'f', message: /^(?!.*987)/ });
  }
});

it('a pasted row has the same values in every form', async () => {
  const forms = ['11,2', '11, 2', '11;2', '11\t2\r\n', '11  2', '"11";"2"', '"11", "2"', '["11", 2],', '0xb,2'];
  for (const text of forms) assert.deepEqual(await parsePastedRow(text, 'the row'), [11n, 2n], text);
  for (const text of ['11', '"11"']) assert.deepEqual(await parsePastedRow(text, 'the row'), [11n]);
});

it('a pasted row is refused if a value is missing or could be divided', async () => {
  const texts = ['', '987,,2', '1,987;2', '"1,987",2', '"1 987"', '1 987;2', '"987,2', '987\n2', '987,'.repeat(17)];
  for (const text of texts) {
    await assert.rejects(parsePastedRow(text, 'the row'), { code: 'invalid_leaf', message: /^(?!.*987)/ }, text);
  }
  await assert.rejects(parsePastedRow('1;\u200b2', 'the row'), /value 2 of the row has the invisible character/);
});

it('a column of a CSV file can hold rows, unless it holds the numbers of the rows', async () => {
  async function read(text: string) {
    async function* chunks(): AsyncGenerator<Uint8Array, void> {
      yield Buffer.from(text);
    }
    const file = { name: 'f', path: 'f.csv', field: 'items', bytes: text.length, chunks };
    return (await readBatchItems(file, 10)).map(({ item }) => item);
  }
  const cells = ['"11,2"', '11;2', '"[11, 2]"', '"[""11"",""2""]"'];
  const items = await read(`Row,external_hash\n${cells.map((cell) => `${cell},5\n`).join('')}`);
  assert.deepEqual(items, Array(4).fill({ row: [11n, 2n], external_hash: 5n }));
  assert.deepEqual(await read('row,leaf,external_hash\n1,7,5\n'), [{ leaf: 7n, external_hash: 5n }]);
});

it('a line of keys holds one key', async () => {
  assert.equal(await parsePastedValue(' 0x14 ', 'line 1', 'key'), 20n);
  for (const text of ['2,20', '2;20', '2\t20', '2 20']) {
    await assert.rejects(parsePastedValue(text, 'line 1', 'key'), { code: 'invalid_entry', message: /2 values/ });
  }
});
