/** Gives snarkjs and `zkraft/snarkjs` each kind of bad input, and compares what they report. */
import assert from 'node:assert/strict';
import { promises, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, it, mock } from 'node:test';
import { inspect } from 'node:util';
import { R, ZkraftError } from '../../src/common/index.ts';
import dropIn from '../../src/prover/drop-in/index.ts';
import { locateSections, ZKEY_FORMAT } from '../../src/prover/formats/index.ts';
import { chainCircuit } from '../support/chain-circuit.ts';
import { cachedCompile, cachedSetup, SQUARE_CIRCUIT } from '../support/compiled-circuits.ts';
import { closeSnarkjs, inMemory, loadSnarkjs, smallPtau, snarkjsWtns } from '../support/snarkjs-oracle.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const CIRCUIT = `pragma circom 2.1.6;
template Equal_2() {
  signal input in[2];
  in[0] === in[1];
}
template Main() {
  signal input a, pair[2], divisor;
  signal output out;
  log("a is", a);
  assert(divisor != 2);
  Equal_2()(pair);
  signal quotient <-- a \\ divisor;
  out <== quotient * pair[0];
}
component main = Main();`;
const SECRET = 987654321;
const input = { a: SECRET, pair: [SECRET, SECRET], divisor: 1 };

process.env.ZKRAFT_THREADS = '1';
delete process.env.ZKRAFT_CIRCUIT_LOG;
// snarkjs leaves its files open when it throws, and Node reports a handle that the garbage collector closes.
const opened = mock.method(promises, 'open').mock;
after(async () => {
  await Promise.allSettled(opened.calls.map(async ({ result }) => (await result)?.close()));
  await closeSnarkjs();
});
const snarkjs = (await loadSnarkjs()) as unknown as typeof dropIn;
const directory = temporaryDirectory('drop-in-errors');
let files = 0;

/** Writes a new file and returns its path. `patch` maps offsets to replacement bytes. */
function write(bytes: Uint8Array, patch: Record<number, number> = {}): string {
  const path = join(directory, `file-${files++}`);
  writeFileSync(path, Object.assign(Uint8Array.from(bytes), patch));
  return path;
}

/** Returns the contents of the file that `create` writes. */
async function output(create: (out: object) => Promise<unknown>): Promise<Uint8Array> {
  const out = inMemory();
  await create(out);
  return out.data as Uint8Array;
}

const { r1cs, wasm } = await cachedCompile({ text: CIRCUIT });
const square = await cachedCompile(SQUARE_CIRCUIT);
const ptau = (await smallPtau(4)).slice();
const blsPtau = (await smallPtau(2, 'bls12381')).slice();
const curve = await snarkjs.curves.getCurveFromName('bn128');
const unprepared = await output((out) => snarkjs.powersOfTau.newAccumulator(curve, 4, out));
const initial = await output((out) => snarkjs.zKey.newZKey(r1cs, ptau, out));
const zkey = await output((out) => snarkjs.zKey.contribute(initial, out, 'name', 'entropy'));
const plonkKey = await output((out) => snarkjs.plonk.setup(r1cs, ptau, out));
const key = await snarkjs.zKey.exportVerificationKey(zkey);
const [wtns, shortWtns] = [await snarkjsWtns(wasm, input), await snarkjsWtns(square.wasm, { a: SECRET })];
const { proof, publicSignals } = await snarkjs.groth16.prove(zkey, wtns);
const [missing, text] = [join(directory, 'missing'), write(Buffer.from(`${SECRET} is private`))];

const { offset: icAt = 0 } = locateSections(zkey, ZKEY_FORMAT).get(3) ?? {};
const altered = zkey.slice().copyWithin(icAt + 64, icAt, icAt + 64);

type Call = (library: typeof dropIn, logger: object) => Promise<unknown>;
const call =
  (namespace: 'groth16' | 'zKey', name: string) =>
  (...args: unknown[]): Call =>
  (library, logger) =>
    Reflect.get(library[namespace], name)(...args, logger, { memorySize: 1 });
const [fullProve, prove, verify] = [call('groth16', 'fullProve'), call('groth16', 'prove'), call('groth16', 'verify')];
const [newZKey, beacon, verifyKey] = [call('zKey', 'newZKey'), call('zKey', 'beacon'), call('zKey', 'verifyFromR1cs')];
const withInput = (changes: object): Call => fullProve({ ...input, ...changes }, wasm, zkey);

/** zkraft's report must start with the whole message of snarkjs, unless the case gives the phrase that both must have. */
const CASES: Record<string, Call | [Call, RegExp]> = {
  'a failed assert': withInput({ divisor: 2 }),
  'a failed constraint in a component': withInput({ pair: [SECRET, 1] }),
  'a division by zero': withInput({ divisor: 0 }),
  'a missing signal': fullProve({ a: SECRET, divisor: 1 }, wasm, zkey),
  'an empty input': fullProve({}, wasm, zkey),
  'an unknown signal': withInput({ other: SECRET }),
  'a signal named input': fullProve({ input: SECRET }, wasm, zkey),
  'too many values': withInput({ a: [SECRET, SECRET] }),
  'too few values': withInput({ pair: [SECRET] }),
  'an undefined value': withInput({ a: undefined }),
  'a null value': withInput({ pair: [SECRET, null] }),
  'an object as a value': withInput({ a: { value: SECRET } }),
  'text as a value': [withInput({ a: `${SECRET}x` }), /^Cannot convert .+ to a BigInt/],
  'a fraction': [withInput({ a: SECRET + 0.5 }), /^The number .+ cannot be converted to a BigInt because it is not an/],
  'no input': fullProve(undefined, wasm, zkey),
  'the calculator of another circuit': fullProve({ a: SECRET }, square.wasm, zkey),
  'a missing calculator': fullProve(input, missing, zkey),
  'text as the calculator': [fullProve(input, text, zkey), /^WebAssembly.compile\(\): expected magic word/],
  'a truncated calculator': [fullProve(input, wasm.slice(0, 999), zkey), /extends past end of the module/],
  'a missing key': fullProve(input, wasm, missing),
  'text as the key': fullProve(input, wasm, text),
  'a key of a later version': prove(write(zkey, { 4: 9 }), wtns),
  'a truncated key': prove(zkey.slice(0, 999), wtns),
  'a PLONK key': prove(plonkKey, wtns),
  'a witness of the wrong length': prove(zkey, shortWtns),
  'a witness of another field': prove(zkey, write(wtns, { 28: 3 })),
  'a missing witness': prove(zkey, missing),
  'a key as the witness': prove(zkey, write(zkey)),
  'a truncated witness': prove(zkey, wtns.slice(0, -1)),
  'a false signal': verify(key, ['1'], proof),
  'a signal outside the field': verify(key, [R], proof),
  'a negative signal': verify(key, [-1n], proof),
  'too few signals': verify(key, [], proof),
  'a false proof': verify(key, publicSignals, { ...proof, pi_a: proof.pi_c }),
  'a point off the curve': verify(key, publicSignals, { ...proof, pi_a: ['1', '3', '1'] }),
  'an unknown curve': [verify({ ...key, curve: 'other' }, publicSignals, proof), /^Curve not supported/],
  'a missing initial key': call('zKey', 'verifyFromInit')(missing, ptau, write(zkey)),
  'a missing r1cs file': newZKey(missing, ptau, inMemory()),
  'text as the ptau file': newZKey(r1cs, text, inMemory()),
  'a small ptau file': [
    newZKey(chainCircuit(20).r1cs, ptau, inMemory()),
    /^circuit too big for this power of tau ceremony\./,
  ],
  'an unprepared ptau file': newZKey(r1cs, unprepared, inMemory()),
  'a ptau file of another curve': newZKey(r1cs, blsPtau, inMemory()),
  'a missing output directory': newZKey(r1cs, ptau, join(missing, 'key')),
  'a contribution to a PLONK key': call('zKey', 'contribute')(plonkKey, inMemory(), 'name', 'entropy'),
  'a malformed beacon': beacon(zkey, inMemory(), 'name', 'abc', 10),
  'a long beacon': beacon(zkey, inMemory(), 'name', 'ab'.repeat(256), 10),
  'too few iterations': beacon(zkey, inMemory(), 'name', 'ab', 9),
  'the key of another circuit': [verifyKey(square.r1cs, ptau, zkey), /^INVALID: /],
  'the key of another ceremony': [verifyKey(r1cs, ptau, (await cachedSetup(r1cs)).zkey), /^INVALID: /],
  'a key with an altered point': [verifyKey(r1cs, ptau, altered), /^INVALID: /],
};

/** Returns the result of a call, its error, and the message that it threw or logged. */
async function observe(
  library: typeof dropIn,
  run: Call,
): Promise<{ result: unknown; message: string; error?: Error }> {
  const logged: string[] = [];
  return await run(library, { debug() {}, info() {}, error: (line: string) => logged.push(line) }).then(
    (result) => ({ result, message: logged.join('\n') }),
    (error) => ({ result: 'rejected', message: error.message, error }),
  );
}

for (const [name, each] of Object.entries(CASES)) {
  it(`${name} gives the result and the phrase of snarkjs, and no input value`, async (t) => {
    const [run, phrase] = Array.isArray(each) ? each : [each];
    const printers = [t.mock.method(console, 'log', () => {}), t.mock.method(console, 'error', () => {})];
    const ours = await observe(dropIn, run);
    for (const { mock } of printers) assert.equal(mock.callCount(), 0);
    const theirs = await observe(snarkjs, run);
    assert.notEqual(theirs.message, '');
    if (phrase) for (const { message } of [ours, theirs]) assert.match(message, phrase);
    else assert.equal(ours.message.slice(0, theirs.message.length), theirs.message);
    assert.equal(ours.result, theirs.result);
    assert.equal(ours.error instanceof ZkraftError, ours.result === 'rejected');
    // V8 quotes the first bytes of an invalid module in hexadecimal.
    assert.doesNotMatch(inspect(ours, { depth: null }), new RegExp(`${SECRET}|39 38 37`));
  });
}

it('with ZKRAFT_CIRCUIT_LOG=1, fullProve prints the lines of log() as snarkjs does, also before a failure', async (t) => {
  process.env.ZKRAFT_CIRCUIT_LOG = '1';
  t.after(() => delete process.env.ZKRAFT_CIRCUIT_LOG);
  t.mock.method(console, 'error', () => {});
  const { mock } = t.mock.method(console, 'log', () => {});
  for (const library of [dropIn, snarkjs]) {
    mock.resetCalls();
    assert.equal((await observe(library, withInput({ a: 5 }))).message, '');
    assert.match((await observe(library, withInput({ a: 7, divisor: 2 }))).message, /Assert Failed/);
    assert.deepEqual(
      mock.calls.map((each) => each.arguments),
      [['a is 5'], ['a is 7']],
    );
  }
});
