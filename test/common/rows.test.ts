import assert from 'node:assert/strict';
import { appendFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { openRowFile, type RowOptions, readRows } from '../../src/common/index.ts';
import { isCodedError } from '../support/coded-errors.ts';
import { fc } from '../support/fast-check.ts';
import { memoryFile } from '../support/memory-file.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const BIG = '21888242871839275222246405745257275088548364400416034343698204186575808495616';
const [A, B, SECRET] = ['a', '3', '987f'].map((digits) => `0x${digits.repeat(40 / digits.length)}`) as [
  string,
  string,
  string,
];

async function read(content: string | Uint8Array, selectors: string[], options: RowOptions = {}, chunkBytes = 7) {
  const table = await readRows(memoryFile(content, 'f', chunkBytes), options);
  const cells = selectors.map((selector) => table.column(selector, '--column'));
  const rows: unknown[][] = [];
  for await (const batch of table.batches()) rows.push(...batch.map((row) => cells.map((cell) => cell(row))));
  return rows;
}

describe('readRows', () => {
  const objects = `{"a": 1, "b": ${BIG}},\n{"b": "4", "a": 3}`;
  for (const [title, content, selectors = ['a', 'b']] of [
    ['CSV with a byte order mark, CRLF and quotes', `\ufeffa,note,b\r\n1,"x,\r\n""y""",${BIG}\r\n\r\n3,, "4"`],
    ['tab-separated values with an empty cell', `a\tnote\tb\n1\t\t${BIG}\n"3"\tx, y\t4\n`],
    ['CSV with semicolons', `a;"price, net";b\n1;1,5;${BIG}\n3;2,5;4\n`],
    ['UTF-16', Buffer.from(`\ufeffa\tb\r\n1\t${BIG}\r\n3\t4\r\n`, 'utf16le')],
    ['CSV without a header', `ann,1,${BIG}\nbob,3,4`, ['2', '3']],
    ['CSV from pandas', `,a,b\n5,1,${BIG}\n2,3,4`],
    ['CSV from pandas without column names', `,0,1\n0,1,${BIG}\n1,3,4`, ['2', '3']],
    ['JSON Lines', `${objects.replace(',\n', '\r\n\n')}\n`],
    ['a JSON array of objects', `\n[\n${objects}\n]`],
    ['a JSON array of tuples', `[[1,${BIG}],\n["3",4]]`, ['1', '2']],
    ['nested objects', `[{"args":{"a":1,"b":${BIG}}},{"args":{"a":3,"b":4}}]`, ['args.a', 'args.b']],
    ['a GraphQL response', `{"data":{"members":[${objects}]}}`],
    ['a Dune result', `{"query_id":7,"result":{"rows":[${objects}],"metadata":{"column_names":["a","b"]}}}`],
  ] as [string, string | Uint8Array, string[]?][]) {
    it(`reads ${title}, without losing digits`, async () => {
      assert.deepEqual(await read(content, selectors), [
        ['1', BIG],
        ['3', '4'],
      ]);
    });
  }

  it('reads a map of addresses as rows in the order of the file', async () => {
    for (const [content, selectors] of [
      [`{"${A}":${BIG},"${B}":"0x4"}`, ['address', 'value']],
      [`{\n"${A}": "${BIG}",\n"${B}": {"type":"BigNumber","hex":"0x4"}\n}`, ['1', '2']],
      [`{"${A}":[7,${BIG}],"${B}":[8,"0x4"]}`, ['1', '3']],
      [`{"${A}":{"amount":${BIG},"x":1},"${B}":{"x":1,"amount":"0x4"}}`, ['1', '2']],
      [`{"${A}":{"address":1,"amount":${BIG}},"${B}":{"address":2,"amount":"0x4"}}`, ['address', 'value.amount']],
      [
        `{"total":1,"claims":{"${A}":{"amount":${BIG},"proof":["0x1"]},"${B}":{"amount":"0x4","proof":[]}}}`,
        ['address', 'amount'],
      ],
      [
        `[{"address":"${A}","earnings":${BIG},"reasons":"lp"},{"address":"${B}","earnings":"0x4","reasons":""}]`,
        ['address', 'earnings'],
      ],
      [
        `{"format":"standard-v1","tree":["0x1"],"values":[{"value":["${A}",${BIG}],"treeIndex":2},{"value":["${B}","0x4"],"treeIndex":1}]}`,
        ['1', '2'],
      ],
    ] as [string, string[]][]) {
      const expected = [
        [A, BIG],
        [B, '0x4'],
      ];
      assert.deepEqual(await read(content, selectors, { selectors }), expected, content);
    }
  });

  it('reads one line of JSON as one row if the caller selects columns', async () => {
    assert.deepEqual(await read('{"a":1,"b":[2,3]}\n', ['a', 'b'], { selectors: [] }), [['1', ['2', '3']]]);
  });

  it('skips the comments of a list whether or not the caller selects columns, so that rows keep their numbers', async () => {
    for (const selectors of [undefined, [1]]) {
      assert.deepEqual(await read('# a\n# b\n1\n# c\n\n2\n', ['1'], { selectors }), [['1'], ['2']]);
    }
  });

  it('takes the names of columns from a first comment that fits the rows', async () => {
    const columnsOf = async (content: string) => (await readRows(memoryFile(content), { selectors: [1] })).columns;
    assert.deepEqual(await columnsOf('# a,b\n1,2'), ['# a', 'b']);
    assert.deepEqual(await columnsOf('# a\n1,2'), ['1', '2']);
  });

  it("reads PostgreSQL's bytea and ethers' BigNumber as 0x strings", async () => {
    const row = '[{"a":"\\\\x0b","b":{"type":"BigNumber","hex":"0x0c"}}]';
    assert.deepEqual(await read(row, ['a', 'b']), [['0x0b', '0x0c']]);
  });

  it('reads a JSON array as JSON.parse does, wherever the chunks end', async () => {
    const text = fc.string({ unit: fc.constantFrom(...'"\\,[]{}1 é') });
    const rows = fc.array(fc.record({ a: fc.oneof(text, fc.array(text)) }, { noNullPrototype: true }));
    await fc.assert(
      fc.asyncProperty(rows, fc.integer({ min: 1, max: 40 }), async (values, chunkBytes) => {
        const expected = values.map(({ a }) => [a]);
        assert.deepEqual(await read(JSON.stringify(values), ['a'], {}, chunkBytes), expected);
      }),
    );
  });

  it('errors describe the file and list its columns, but quote no value', async () => {
    for (const [content, selector, message] of [
      [
        'a,b\n987,987',
        'c',
        /--column selects a column that the file does not have \(c\); f looks like CSV with the columns a, b; select/,
      ],
      ['secret,987\n', 'c', /CSV with 2 unnamed columns, numbered from 1 to 2; /],
      ['secret!,abcdef987x\n', 'c', /columns \(number 1\), \(number 2\); /],
      ['secret,\nbob,987', 'c', /2 unnamed columns/],
      ['a,a\n987,987', 'a', /occurs more than once/],
      [
        `{"${SECRET}":"5","total":"987"}`,
        '1',
        /a JSON map in which 1 of 2 keys are not addresses.*jq -c 'to_entries\[\]'/,
      ],
      [`{"claims":{"${SECRET}0":{"proof":["987"]}}}`, '1', /map \(at claims\) in which.*'\.claims \| to_entries/],
      ['{"987":"5","3":"987"}', '1', /2 of 2 keys are not addresses/],
      ['{"ann":"987","bob":"987"}', '1', /one JSON object .* one row or a map; .* by name; .*to_entries/],
      [`{"${SECRET}":1,"${A}":2,"${SECRET}":3}`, '1', /members 0 and 2, numbered from 0, have the same key/],
      [`{"x":{"${A}":1,"${A.replaceAll('a', 'A')}":987}}`, '1', /members 0 and 1, .* the same key/],
      ['{"x":[{"a":987}],"\\u0078":[]}', 'a', /the same key/],
      [`[{"${SECRET}":1,"${A}":2}]`, '1', /a JSON array of maps.*to_entries/],
      [`{"${SECRET}":1}\n{"${A}":2}`, '1', /JSON Lines of maps.*to_entries/],
      [`{"x":[{"a":987}],"y":{"${SECRET}":1}}`, 'a', /several arrays or maps \(x, y\)/],
      [`{"x":["${SECRET}"],"y":{"${A}":18}}`, 'address', /several arrays or maps \(x, y\)/],
      ['{"x":[],"y":[{"a":987}]}', 'a', /several arrays \(x, y\)/],
      ['[{"1":987,"2":987}]', '1', /a JSON array of maps/],
      ['{"a":{"0":987},"b":{"0":987}}', 'a', /several arrays or maps \(a, b\)/],
      [`{"address":"${SECRET}","tokens":{"${A}":1}}`, 'address', /one row or many/],
      ['[{"a":987,"7":987}]', '2', /by name, because some keys of the rows are integers/],
      ['{"x":[{"a":987}],"y":[{"a":987}]}', 'a', /several arrays \(x, y\)/],
      ['{"data":{"x":[{"a":987}]},"errors":[{}]}', 'a', /reports errors/],
      ['{"error":987}', '1', /reports errors/],
      ['{"a":987}\n{"a":987\n', 'a', /line 2 is not valid JSON/],
      ['{"result":{"rows":[{"a":987}]},"next_uri":"987"}', 'a', /one page/],
      ['{"x":[987', '1', /truncated/],
      ['["987","987",]', '1', /syntax error after element 1/],
      ['["987"] []', '1', /syntax error/],
      ['[[987,987],[987]]', '1', /element 1 has 1 column, but the first row/],
      ['a,b\n1,2\n987,1,3\n1,2\n1,2\n1,2\n', 'a', /line 3 has 3 columns, but the header in line 1 has 2/],
      ['a,b\n1,"987', 'a', /unclosed quote in line 2/],
      [Buffer.from('PK\x03\x04\xff', 'latin1'), 'a', /looks like a spreadsheet/],
    ] as const) {
      await assert.rejects(read(content, [selector]), isCodedError('file_invalid', message));
      await assert.rejects(read(content, [selector]), ({ message }) => !/987|secret/.test(message));
    }
  });

  it('rejects an endless line', async () => {
    await assert.rejects(read('1'.repeat(2 ** 21), ['1'], {}, 2 ** 16), /characters in line 1/);
  });

  it('refuses a row of JSON with very many parts before it parses the row, but reads long text and many rows', async () => {
    const parts = 2 ** 19 + 1;
    const keys = Array.from({ length: parts }, (_, i) => `"k${i}":1`).join();
    for (const wrap of [(rows: string) => `[${rows}]`, (rows: string) => `{"rows":[${rows}]}`]) {
      const fileWith = (unused: string) => wrap(`{"a":1},\n{"a":2,"x":${unused}}`);
      // The first is not even valid JSON.
      for (const unused of ['['.repeat(parts), `[${'1,'.repeat(parts)}1]`, `{${keys}}`])
        await assert.rejects(
          read(fileWith(unused), ['a'], {}, 2 ** 16),
          isCodedError('file_invalid', /row with more than .* in line 2/),
        );
      assert.deepEqual(await read(fileWith(`"${':[\\"'.repeat(parts)}\\\\"`), ['a'], {}, 2 ** 16), [['1'], ['2']]);
      assert.equal((await read(wrap(`${'[1],'.repeat(parts)}[1]`), ['1'], {}, 2 ** 16)).length, parts + 1);
    }
  });

  it('rejects a file that changes between two passes', async () => {
    const path = join(temporaryDirectory('rows'), 'a.txt');
    writeFileSync(path, '1\n2');
    const table = await readRows(await openRowFile(path, 'rows'));
    appendFileSync(path, '3\n');
    await assert.rejects(table.batches().next(), isCodedError('file_invalid', /changed while/));
  });
});
