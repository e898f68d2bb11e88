/** Uses every function of `@zkraft/snarkjs`, through watch.cjs. check-files.ts writes the files. */
const assert = require('node:assert/strict');
const { mkdtempSync, readFileSync } = require('node:fs');

const [R1CS, WASM, WTNS, PTAU, ZKEY] = ['circuit.r1cs', 'circuit.wasm', 'circuit.wtns', 'pot.ptau', 'circuit.zkey'];
const INPUT = { a: 6 };
const BEACON = ['beacon', '0102', 10];
const logger = { debug() {}, info() {}, warn() {}, error() {} };

/** Returns a function that gives the path of a file in a new directory. */
function newDirectory() {
  const directory = mkdtempSync('keys-');
  return (name) => `${directory}/${name}`;
}

/** Proves in both ways with `system`, which is `groth16`, `plonk` or `fflonk`. */
async function checkProofs(system, zkey, verificationKey) {
  const results = [await system.fullProve(INPUT, WASM, zkey), await system.prove(zkey, WTNS)];
  for (const { proof, publicSignals } of results) {
    assert.equal(await system.verify(verificationKey, publicSignals, proof, logger), true);
    assert.equal(publicSignals.join(), '36');
  }
  return results[0];
}

/** Uses the functions that zkraft implements. */
async function checkOwn({ groth16, zKey }, path) {
  await zKey.newZKey(R1CS, PTAU, path('0.zkey'));
  const contributed = { type: 'mem' };
  await zKey.contribute(path('0.zkey'), contributed, 'Alice', 'entropy');
  await zKey.beacon(contributed, path('2.zkey'), ...BEACON);
  assert.equal(await zKey.verifyFromR1cs(R1CS, PTAU, path('2.zkey')), true);
  assert.equal(await zKey.verifyFromInit(path('0.zkey'), PTAU, path('2.zkey')), true);
  assert.equal(await zKey.verifyFromR1cs(R1CS, PTAU, ZKEY), false);
  const key = JSON.parse(readFileSync('circuit.json', 'utf8'));
  const { proof, publicSignals } = await checkProofs(groth16, readFileSync(ZKEY), key);
  assert.deepEqual(publicSignals, ['36']);
  assert.match(await groth16.exportSolidityCallData(proof, publicSignals), /24"\]$/);
  await assert.rejects(groth16.fullProve(INPUT, 'absent.wasm', ZKEY), { code: 'file_not_found' });
}

/** Uses the functions that the original snarkjs runs. */
async function checkForwarded({ curves, fflonk, plonk, powersOfTau, r1cs, wtns, zKey }, path) {
  const curve = await curves.getCurveFromName('bn128');
  assert.deepEqual(
    [(await curves.getCurveFromQ(curve.q)).r, (await curves.getCurveFromR(curve.r)).q],
    [curve.r, curve.q],
  );

  await powersOfTau.newAccumulator(curve, 1, path('0.ptau'));
  await powersOfTau.contribute(path('0.ptau'), path('1.ptau'), 'Alice', 'entropy');
  await powersOfTau.exportChallenge(path('1.ptau'), path('challenge'));
  await powersOfTau.challengeContribute(curve, path('challenge'), path('response'), 'entropy');
  await powersOfTau.importResponse(path('1.ptau'), path('response'), path('2.ptau'), 'Bob', true);
  await powersOfTau.beacon(path('2.ptau'), path('3.ptau'), ...BEACON);
  await powersOfTau.preparePhase2(path('3.ptau'), path('4.ptau'));
  assert.equal(await powersOfTau.verify(path('4.ptau')), true);
  await powersOfTau.convert(path('4.ptau'), path('5.ptau'));
  assert.equal(await powersOfTau.truncate(path('4.ptau'), path('short')), true);
  assert.equal((await powersOfTau.exportJson(path('4.ptau'))).contributions.length, 3);

  assert.equal((await r1cs.info(R1CS)).nConstraints, 1);
  const constraints = await r1cs.exportJson(R1CS);
  await r1cs.print({ ...constraints, curve, constraints: [] }, {}, logger);
  await wtns.calculate(INPUT, WASM, path('a.wtns'));
  assert.equal(await wtns.check(R1CS, path('a.wtns'), logger), true);
  await wtns.debug(INPUT, WASM, path('b.wtns'), 'circuit.sym', {});
  assert.equal((await wtns.exportJson(path('b.wtns')))[1], 36n);

  await zKey.exportBellman(path('2.zkey'), path('params'));
  await zKey.bellmanContribute(curve, path('params'), path('contributed'), 'entropy');
  assert.equal(await zKey.importBellman(path('2.zkey'), path('contributed'), path('3.zkey'), 'Carol'), true);
  assert.equal((await zKey.exportJson(path('3.zkey'))).nPublic, 1);
  assert.equal(await zKey.exportSolidityVerifier(ZKEY, { groth16: '<%= nPublic %>' }), '1');

  for (const system of [plonk, fflonk]) {
    await system.setup(R1CS, PTAU, path('universal.zkey'));
    const key = await zKey.exportVerificationKey(path('universal.zkey'));
    const { proof, publicSignals } = await checkProofs(system, path('universal.zkey'), key);
    const args = system === plonk ? [proof, publicSignals] : [publicSignals, proof];
    assert.match(await system.exportSolidityCallData(...args), /24"?\]$/);
    if (system === fflonk) assert.equal(await fflonk.exportSolidityVerifier(key, { fflonk: '<%= nPublic %>' }), '1');
  }
}

exports.snarkjs = async (snarkjs, watch) => {
  const names = ['curves', 'fflonk', 'groth16', 'plonk', 'powersOfTau', 'r1cs', 'wtns', 'zKey'];
  const spaces = Object.fromEntries(names.map((name) => [name, watch(snarkjs[name])]));
  const path = newDirectory();
  try {
    await checkOwn(spaces, path);
    await checkForwarded(spaces, path);
  } finally {
    await globalThis.curve_bn128?.terminate();
  }
};

/** The part that does not load the original snarkjs, which adds globals of its own and does not run in every sandbox. */
exports.own = (snarkjs) => checkOwn(snarkjs, newDirectory());
