/** Lists as people save them give the root that zk-kit gives for all their members, or an error that names the line. */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { IMT } from '@zk-kit/imt';
import { poseidon1, poseidon2 } from 'poseidon-lite';
import {
  hashRowsInBigInt,
  type LeafOptions,
  openEntries,
  openLeaves,
  R,
  RootBuilder,
  readBatchItems,
  ZkraftError,
} from '../../src/common/index.ts';
import { parsePastedRow } from '../../src/common/inputs/pasted-rows.ts';
import { fc } from '../support/fast-check.ts';
import { memoryFile } from '../support/memory-file.ts';
import { scaled } from '../support/scale.ts';

const DEPTH = 3;

async function read(content: string | Uint8Array, options: LeafOptions = {}, name = 'f.csv', chunkBytes?: number) {
  const opened = await openLeaves(memoryFile(content, name, chunkBytes), options, 0, hashRowsInBigInt);
  const leaves: bigint[] = [];
  for await (const batch of opened.batches()) leaves.push(...batch);
  return { ...opened, leaves };
}

const ENCODINGS = {
  utf8: (text: string) => Buffer.from(text),
  utf8Bom: (text: string) => Buffer.from(`\ufeff${text}`),
  utf16le: (text: string) => Buffer.from(`\ufeff${text}`, 'utf16le'),
  utf16be: (text: string) => Buffer.from(`\ufeff${text}`, 'utf16le').swap16(),
  // Excel writes a question mark for a character that the code page lacks.
  latin1: (text: string) => Buffer.from(text.replaceAll(/[^\0-\xff]/gu, '?'), 'latin1'),
};

const WORDS = ['TBD', 'pending'];
/** Each of these leaves text that is no number, in every encoding. */
const DAMAGES: readonly ((value: string) => string)[] = [
  ...['\u200b', '\u200e', "'", '~', 'é', '$', '-', '\x1b', 'O'].map((prefix) => (value: string) => prefix + value),
  ...['\u2060', '\u00ad', '.0', '.5', 'E+18', 'g', '?', ' 7', ',000'].map(
    (suffix) => (value: string) => value + suffix,
  ),
  ...['#N/A', '#REF!', '#NAME?', '#WERT!', '#NV', 'NULL', 'NaN', 'n/a', '-', 'ann.eth', 'a@b.org'].map(
    (text) => () => text,
  ),
  (value) => `${value.slice(0, 1)}\u200b${value.slice(1)}`,
  () => String(R),
  ...WORDS.map((word) => () => word),
];
const NOTES = [
  '',
  'ann',
  'Zoë',
  '$3.20',
  '#N/A',
  '#7',
  'a, b; c',
  'say "hi"',
  'two\r\nlines',
  '12,5',
  '2026',
  '昏稿',
  'a\tb',
];
const TITLES = ['Allowlist', 'Snapshot, final', '#TYPE System.Object', '# a "comment, with; all', 'Q3 drop 2026'];
/** These titles need named columns. */
const NAMED_TITLES = ['Exported,2026-01-05', 'The 5" list', 'Holders of 0x3FD7a2D0CC003935A6C7D903e954387aA1baAC23'];

/** The kinds of values that a column can hold. */
const NUMERALS = [
  fc.bigInt(0n, 2n ** 160n - 1n).map((value) => `0x${value.toString(16).padStart(40, '0')}`),
  fc.bigInt(10n ** 20n, R - 1n).map(String),
  fc.integer({ min: 1, max: 2000 }).map(String),
];
const numeral = fc.constantFrom(...NUMERALS);

const forms = fc.record({
  members: fc.tuple(numeral, numeral).chain(([first, second]) => {
    const member = fc.record({ values: fc.tuple(first, second), note: fc.constantFrom(...NOTES) });
    return fc.array(member, { minLength: 2, maxLength: 2 ** DEPTH });
  }),
  /** The order of the columns. 0 and 1 are used, and 2 holds the note. */
  layout: fc.constantFrom([0], [0, 1], [1, 0], [0, 2], [2, 0], [0, 1, 2], [2, 1, 0], [0, 2, 1]),
  header: fc.constantFrom(undefined, ['address', 'amount', 'note'], [' Address ', 'AMOUNT', 'Größe']),
  isByName: fc.boolean(),
  titles: fc.subarray([...TITLES, ...NAMED_TITLES, 'sep='], { maxLength: 2 }),
  delimiter: fc.constantFrom(',', ';', '\t', ', '),
  quotesAll: fc.boolean(),
  /** Whether rows omit an empty note at their end, and every note is text. */
  isRagged: fc.boolean(),
  ends: fc.array(fc.constantFrom('\n', '\r\n', '\r'), { minLength: 1, maxLength: 2 }),
  hasLastEnd: fc.boolean(),
  fillers: fc.array(fc.tuple(fc.nat(), fc.constantFrom('', '  ', 'separators', '# a comment')), { maxLength: 3 }),
  encoding: fc.constantFrom(...Object.values(ENCODINGS)),
  name: fc.constantFrom('f.csv', 'f.txt'),
  chunkBytes: fc.integer({ min: 3, max: 300 }),
  damage: fc.option(
    fc.record({ row: fc.oneof(fc.constant(0), fc.nat()), cell: fc.nat(), apply: fc.constantFrom(...DAMAGES) }),
    {
      freq: 2,
    },
  ),
});
type Form = typeof forms extends fc.Arbitrary<infer T> ? T : never;

/** Returns the text of a file, the options that read it, and its first damaged or ambiguous line. */
function save(form: Form) {
  const { members, layout, header, delimiter, damage, ends } = form;
  const used = [0, 1].filter((column) => (layout as readonly number[]).includes(column));
  const isByName = form.isByName && header !== undefined;
  const quote = (cell: string) =>
    form.quotesAll || /["\r\n,;\t]/.test(cell) ? `"${cell.replaceAll('"', '""')}"` : cell;
  const isRagged = form.isRagged && isByName && form.hasLastEnd && layout.at(-1) === 2;
  const join = (cells: readonly string[], columns: readonly number[] = layout) =>
    columns.map((column) => quote(cells[column] as string)).join(delimiter);
  const titles = form.titles.filter((title) => isByName || (header && layout.length > 1 && !/,|5"|0x/.test(title)));
  const lines = titles.map((title) => (title === 'sep=' ? title + delimiter : title));
  if (header) lines.push(join(header));
  const rows = members.map(({ values, note }, i) => {
    const cells = [...values, isRagged && i % 2 === 0 ? '' : isRagged ? 'ann' : note];
    const at = used[(damage?.cell ?? 0) % used.length] as number;
    const isDamaged = damage !== null && damage.row % members.length === i;
    if (isDamaged) cells[at] = damage.apply(cells[at] as string);
    return { text: join(cells, isRagged && i % 2 === 0 ? layout.slice(0, -1) : layout), isDamaged };
  });
  // A plain list has no header, because that line could be a damaged member.
  const isPlain = form.name === 'f.txt' && layout.length === 1 && !form.quotesAll && !isByName;
  const all = [...lines.map((text) => ({ text, isDamaged: isPlain })), ...rows];
  for (const [at, filler] of form.fillers) {
    const text = filler === 'separators' ? delimiter.repeat(layout.length - 1) : filler;
    all.splice(at % (all.length + 1), 0, { text, isDamaged: false });
  }
  let text = '';
  let damagedLine: number | undefined;
  for (const [i, line] of all.entries()) {
    if (line.isDamaged) damagedLine ??= text.split(/\r\n|\r|\n/).length;
    text += line.text + (i < all.length - 1 || form.hasLastEnd ? ends[i % ends.length] : '');
  }
  const selectors = used.map((column) =>
    isByName ? (['address', 'amount'][column] as string) : (layout as readonly number[]).indexOf(column) + 1,
  );
  const column = layout.length === 1 && !isByName ? undefined : selectors[0];
  return { text, damagedLine, used, options: used.length === 2 ? { hashColumns: selectors } : { column } };
}

describe('a saved list', () => {
  it("gives zk-kit's root in every form, or an error that names its damaged line", async () => {
    const property = fc.asyncProperty(forms, async (form) => {
      const { text, damagedLine, used, options } = save(form);
      // In CSV with a single used column, a word in the first row gives the same bytes as a header.
      const isCsv = form.name === 'f.csv' || form.layout.length > 1 || form.quotesAll;
      const isInFirstRow = form.damage !== null && form.damage.row % form.members.length === 0;
      fc.pre(
        !(isCsv && used.length === 1 && !form.header && isInFirstRow && WORDS.includes(form.damage?.apply('') ?? '')),
      );
      const reading = read(form.encoding(text), options, form.name, form.chunkBytes);
      const file = JSON.stringify({ text, options });
      if (damagedLine !== undefined) {
        const error = await reading.then(
          () => assert.fail(`accepted: ${file}`),
          (thrown) => ZkraftError.from(thrown),
        );
        assert.match(error.message, new RegExp(`line ${damagedLine}\\b`), `${error.message}: ${file}`);
        return;
      }
      const { leaves } = await reading.catch((error) => assert.fail(`${error.message}: ${file}`));
      const builder = new RootBuilder(hashRowsInBigInt);
      await builder.add(leaves);
      const expected = form.members.map(({ values }) =>
        used.length === 2 ? poseidon2([...values]) : BigInt(values[0]),
      );
      assert.equal(await builder.root({ depth: DEPTH }), new IMT(poseidon2, DEPTH, 0n, 2, expected).root, file);
    });
    await fc.assert(property, { numRuns: scaled(100, 5000) });
  });

  it('is read in these forms, and the lines above its rows are reported', async () => {
    const header = (line: number) => `f.csv: line ${line} was read as the header`;
    for (const [content, options, report, isCertain = false] of [
      ['address\n7\n8', {}, header(1)],
      [`V1\n0x${'7'.padStart(64, '0')}\n8`, {}, header(1)],
      ['Wallet 2026\n7\n8', {}, header(1)],
      ['c1,c2\n7,1\n8,1', { column: 'C1' }, header(1), true],
      ['a,b,2026\n7,1,x\n8,1,y', { column: 'a' }, header(1), true],
      ['a,2026\n1,7\n1,8', { column: '2026', headerLine: 1 }, header(1), true],
      ['A,a\n1,7\n1,8', { column: 'a' }, header(1), true],
      ['"My\nleaf",b\n7,1\n8,1', { column: 1 }, header(1)],
      ['List;\n\nsep=;\n# c\na;b\n7;1,5\n;\n8;2\n', { column: 'a' }, `${header(5)}, and lines 1, 3 as titles`],
      ['List\na,b\n7,1\n8,1', { column: 1 }, `${header(2)}, and line 1 as a title`],
      ['a,note\n7\n8,x\n', { column: 'a' }, header(1), true],
      ['rank,a\n#1,7\n# a comment, too\n#2,8', { column: 'a' }, header(1), true],
      ['[List]\n# columns: b, a\nb,a\n1,7\n1,8', { column: 'a' }, `${header(3)}, and line 1 as a title`],
      ['#1,7\n#2,8', { column: 2 }, undefined],
      ['# Team\n# final\n1,7\n1,8', { column: 2 }, undefined],
      ['a;b,7\nc,8', { column: 2 }, undefined],
      ['"a;b",7\n"c;d",8', { column: 2 }, undefined],
      ['tags,a\n1;2,7\n3;4,8', { column: 2 }, header(1)],
      ['7,1\t\n8,1\t\n', { column: 1 }, undefined],
      ['7\t\n8\n', {}, undefined],
      ['7\t\n8\n', { column: 1 }, undefined],
      ['leaf,\n7,\n8,\n', {}, header(1)],
      ['"7",\n"8"', {}, undefined],
      ['id,a,note\n1,7,x,\n2,8,,\n', { column: 'a' }, header(1), true],
      ['0X7\n0X8', {}, undefined],
      ['a,b,postal\n7,1,"Bob\n14, High Street, Town"\n8,1,x', { column: 'a' }, header(1), true],
      ['a,b,note\n7,1,"Done:\n3, 4, 5\n6, 7, 8"\n8,1,x', { column: 'a' }, header(1), true],
      [`a,note\n0x${'7'.padStart(64, '0')},"Done:\n3,4"\n8,x`, { column: 'a' }, header(1), true],
      ['#####\n# Team\n#####\n7\n#VIP\n#9\n8', {}, undefined],
      ['{"members":["7","8"]}', { column: 1 }, undefined],
    ] as [string, LeafOptions, string | undefined, boolean?][]) {
      const { leaves, skipped } = await read(content, options);
      assert.deepEqual([leaves, skipped?.report, skipped?.isCertain ?? false], [[7n, 8n], report, isCertain], content);
    }
    assert.deepEqual((await read('{"members":["7"]}', { hashColumns: [1] })).leaves, [poseidon1([7])]);
  });

  it('is refused with the line, the real cause and no value', async () => {
    for (const [content, options, message] of [
      ['\u200b987\n1', {}, /line 1: the value has the invisible character U\+200B at position 1/],
      ["'987\n1", {}, /line 1: the value begins with an apostrophe/],
      ['V987\n1', {}, /line 1: the value is text.* select its columns by name/],
      ['ann987.eth\n1', {}, /line 1: the value is an ENS name/],
      ['1\n#N/A\n987', {}, /line 2: the value is the error of a spreadsheet formula/],
      ['1\n######\n987', {}, /only # in line 2/],
      ['1\n９８７', {}, /line 2: .* not ASCII/],
      ['address\nann\n987', {}, /line 2: the value is text/],
      [Buffer.from('a,b\n987\xe9,\xe9', 'latin1'), { column: 'a' }, /line 2: column a has a byte that is not UTF-8/],
      [Buffer.from('\xe9,b\n987,1', 'latin1'), { column: 'é' }, /save the file as UTF-8/],
      [Buffer.from('987\n1', 'utf16le'), {}, /UTF-16/],
      ['987,1\na,b\n2,3', { hashColumns: ['a', 'b'] }, /values in line 1, above its header in line 2/],
      ['a,b,note\n1,1,987,\n', { column: 'b' }, /does not have 3 cells in line 2, so its numbers may be/],
      ['a,b\n1,987,x\n', { column: 'b' }, /line 2 has 3 columns, but the header in line 1 has 2/],
      ['5\n1,987\n6\n', {}, /line 2 has 2 columns/],
      ['1,987,5;6\n2,987,7;8', { column: 2 }, /both at its semicolons and at its commas/],
      ['Export\n987\t1,5\n987\t2,5', { column: 1 }, /both at its tabs and at its commas/],
      ['a,b,note\n1,5,\n987,1,5E+18,\n', { column: 'b' }, /does not have 3 cells in line 3/],
      ...[`0x${'b'.repeat(40)}, 987, 12`, `0x${'b'.repeat(40)},,12`, 'bob.eth,987,12'].map((row) => [
        `a,b,note\n0x${'a'.repeat(40)},5,"VIP\n${row}"\n`,
        { hashColumns: ['a', 'b'] },
        /quote in line 2/,
      ]),
      ['leaf\n987\n""\n2', {}, /line 3: the value is empty/],
      ['a,b\n987,1\n"",""\n2,2', { column: 'b' }, /line 3: column b is empty/],
      ['"987"\n""\n"2"', { format: 'jsonl' }, /line 2: the value is empty/],
      ['a,b,note\n1,5,"tall\n987,600000000000000000000,short"\n', { hashColumns: ['a', 'b'] }, /quote in line 2/],
      ['{\n"a": 987\n}\n{\n"a": 2\n}', { column: 'a' }, /jq -c/],
      ['amount\n1,987\n2,987', { column: 1 }, /line 2 has 2 columns/],
      [
        'a,b,note\n1,5\n2,1,987\n',
        { column: 'b' },
        /does not have 3 cells in line 2, so its numbers may be in the wrong columns/,
      ],
      ['name,id,b,note\nAcme, Inc,7,987\nBob,8,60\n', { column: 'b' }, /4 cells in line 3, .*see line 2/],
      ['name,a\nann,1\n# bob,987\n', { column: 'a' }, /line 3, which may be a comment or a row/],
      ['0x987,\na,b\n2,3', { hashColumns: ['a', 'b'] }, /values in line 1, above its header/],
      ['0x987\nname,a\nbob,3', { column: 'a' }, /values in line 1, above its header/],
      ['name;a\n"Ann;987\nBob;2\nCy 27";3\n', { column: 'a' }, /quote in line 2/],
      ['#1 0x987\n0x2', {}, /line 1: /],
      ['1\n987 # ann\n$987\n987 €', {}, /line 2: .*has a comment.*\n.*line 3: .*currency.*\n.*line 4: .*currency/],
      ['Err:502\n987', {}, /line 1: the value is the error of a spreadsheet/],
      [`${'Zq7'.repeat(14)}\n987`, {}, /line 1: the value is text/],
      ['a,b,note\n1,5,x\n2,987', { column: 'b' }, /ends inside line 3/],
      ['a,b\n1,"x\n987,"y"\n3,z', { column: 'a' }, /quote in line 2/],
      ['987 1\n2 3', { hashColumns: [1, 2] }, /instead of spaces/],
      ['1,987,3,4', {}, /only one row; .* each value on its own line/],
      ['[\n"1",\n"x987"\n]', {}, /line 3, element 1: the value is text/],
      ['[\r"1",\r"x987"\r]', {}, /line 3, element 1: the value is text/],
      [
        '{"a": "],\\"",\r\n"data": {"rows": [\r\n{"a": 1},\r\n\r\n{"a":\r\n"x987"}]}}',
        { column: 'a' },
        /line 5, element 1/,
      ],
      [
        `{\n"0x${'1'.repeat(40)}": [1],\n"0x${'2'.repeat(40)}": ["x987"]}`,
        { hashColumns: [1, 2] },
        /line 3, element 1/,
      ],
      [`a,b\n1,2\n${','.repeat(2 ** 21)}`, { column: 'a' }, /more than 1048576 characters in line 3/],
      [`a,b\n1,"${'\n'.repeat(2 ** 20)}"`, { column: 'a' }, /quote in line 2/],
    ] as [string | Uint8Array, LeafOptions, RegExp][]) {
      const error = await read(content, options).then(String, (thrown) => thrown.message);
      assert.match(error, message);
      assert.doesNotMatch(error, /987/);
    }
  });

  it('has no header if it is a plain list, unless its column is named', async () => {
    for (const content of ['TBD\n7', 'TBD']) await assert.rejects(read(content, {}, 'f.txt'), /line 1: .* header/);
    assert.deepEqual((await read('address\n7', { column: 'address' }, 'f.txt')).leaves, [7n]);
  });

  it('reports the members that are commented out', async () => {
    for (const [name, content] of [
      ['f.txt', '# 2 members\n7\n#0x1f\n8\n# 9'],
      ['f.jsonl', '# 2 members\n7\n# {"a":1}\n8\n# 9'],
    ] as const) {
      const warnings: string[] = [];
      assert.deepEqual((await read(content, { onWarning: (text) => warnings.push(text) }, name)).leaves, [7n, 8n]);
      assert.deepEqual(warnings.join().match(/line \d/g), ['line 3', 'line 5']);
    }
  });

  it('reports its first five errors at once, and each remedy once', async () => {
    const bad = [2, 3, 1500, 2500, 2600, 2700];
    const content = Array.from({ length: 3000 }, (_, i) => (bad.includes(i + 1) ? '1.5' : i + 1)).join('\n');
    const error = await read(content).then(assert.fail.bind(null, 'accepted'), (thrown) => ZkraftError.from(thrown));
    assert.deepEqual([error.code, error.field], ['invalid_leaf', 'leaves[1]']);
    assert.deepEqual(error.message.match(/(?<=^f.csv, line )\d+/gm)?.map(Number), bad.slice(0, 5));
    assert.equal(error.message.split(error.remedy as string).length, 2);
  });

  it('warns if the selected column of a single row may be the start of a list', async () => {
    assert.match(String((await read('7,8,9', { column: 1 })).warning), /only one row/);
    assert.equal((await read('7,8\n9,1', { column: 1 })).warning, undefined);
  });

  it('does not take a column named value for the keys of entries', async () => {
    await assert.rejects(openEntries(memoryFile('value\n7\n8')), { code: 'file_invalid', field: 'key-column' });
  });

  it('has items under a title, with names in any case', async () => {
    const items = await readBatchItems(memoryFile('Batch,2026\nLeaf;External_Hash;2026\n7;5;x\n'), 10);
    assert.deepEqual(items, [{ item: { leaf: 7n, external_hash: 5n }, place: 'f, line 3' }]);
  });

  it('selects items as its options say, and never overlooks their external hashes', async () => {
    for (const [content, options, item] of [
      ['a,Leaf_Index\n7,1', { column: 'a', isForLeaves: true }, { leaf: 7n, external_hash: 0n }],
      ['7,key\n8,car', { column: 1, isForLeaves: true }, { leaf: 7n, external_hash: 0n }],
      ['a," external_hash\u200b"\n7,5', { column: 'a' }, { leaf: 7n, external_hash: 5n }],
      ['row,leaf_index,external_hash\n"A, left",7,5', {}, { leaf_index: 7, external_hash: 5n }],
    ] as const) {
      assert.deepEqual((await readBatchItems(memoryFile(content), 10, options))[0]?.item, item, content);
    }
  });

  it('and a pasted row are split in the same way', async () => {
    for (const text of ['7,8', '7; 8\r\n', '7\t8', '"7","8"'])
      assert.deepEqual(await parsePastedRow(text, 'row'), [7n, 8n]);
  });
});
