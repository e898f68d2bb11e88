import assert from 'node:assert/strict';
import { it } from 'node:test';
import { parseFlags } from '../../bench/harness/flags.ts';
import { INTERNAL_OPTIONS } from '../../bench/internal/options.ts';
import { OPTIONS } from '../../bench/options.ts';
import { builtInCircuit } from '../../src/prover/circuits/built-in.ts';

for (const bench of ['circuits', 'worker'] as const) {
  const parse = (circuits: string) => parseFlags(OPTIONS[bench], { circuits }).circuits;

  it(`bench ${bench} selects authv2 and sparse circuits once each, in a fixed order`, () => {
    const selected = parse('merkle-sparse-161,authv2,merkle-sparse-64,rsa,merkle-sparse-64');
    assert.deepEqual(selected, ['rsa', 'authv2', 'merkle-sparse-64', 'merkle-sparse-161']);
  });

  it(`bench ${bench} accepts exactly the sparse circuits that are built in, and an error gives their range`, () => {
    const message = /^--circuits accepts only .*authv2.* merkle-sparse-2 to merkle-sparse-254; received /;
    for (const depth of [...Array(257).keys(), '064', '6.4', 'DEPTH', '']) {
      const name = `merkle-sparse-${depth}`;
      if (builtInCircuit(name)) assert.deepEqual(parse(name), [name]);
      else assert.throws(() => parse(name), { code: 'usage', field: 'circuits', message }, name);
    }
  });
}

it('the ceremony benchmark rejects authv2, which has no source', () => {
  assert.throws(() => parseFlags(INTERNAL_OPTIONS.ceremony, { circuits: 'authv2' }), {
    code: 'usage',
    field: 'circuits',
  });
});
