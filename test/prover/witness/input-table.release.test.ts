/** Checks the positions of public inputs for each circom release and simplification level. */
import { it } from 'node:test';
import { assertPublicInputs, COMPILERS, compile } from './compilers.ts';

const MIXED = `pragma circom 2.0.0;
template Main() {
  signal input unusedPrivate[9]; signal input z[2][3]; signal input secret; signal input unused; signal input a;
  signal output copy; signal output product;
  copy <== a; product <== secret * z[1][2];
}
component main {public [a, unused, z]} = Main();`;

for (const [release, compiler] of Object.entries(COMPILERS)) {
  // circom 2.0.3 defaults to --O2, and with --O0 writes an r1cs file that declares one wire too few.
  for (const flags of release === '2.0.3' ? [['--O1'], []] : [['--O0'], ['--O1'], ['--O2']]) {
    it(`circom ${[release, ...flags].join(' ')}: deriveBinding locates arrays, unused inputs and an input that equals an output`, async () => {
      assertPublicInputs(await compile(compiler, MIXED, ...flags), ['a', 'unused', 'z']);
    });
  }
}

it('deriveBinding locates 1,024 public signals in an input table with more than 256 slots', async () => {
  const source = `pragma circom 2.2.0;
    bus Point() { signal x; signal y; }
    template Main() { input Point() p[512]; signal input s; p[0].x * s === p[511].y; }
    component main {public [p]} = Main();`;
  assertPublicInputs(await compile('circom2', source), ['p'], ['p[0].x', 'p[300].y', 'p[511].y']);
});

it('deriveBinding does not treat an output that equals a private input as a public input', async () => {
  const source =
    'pragma circom 2.0.0; template Main() { signal input a; signal output b; b <== a; } component main = Main();';
  assertPublicInputs(await compile('circom2', source, '--O2'), []);
});
