/**
 * The calls that runtimes.release.test.ts makes in each runtime. Each check receives a library and returns its results as
 * text. This file imports nothing, so that every runtime and bundler can load it.
 */
const { url, key, proof } = require('./fixture.json');

const INPUT = { a: 6, b: 7 };
const codeOf = (promise) =>
  promise.then(String, (error) => (typeof error.code === 'string' ? error.code : error.stack));

exports.verifier = async ({ createVerifier }) => {
  const verifier = await createVerifier();
  const claims = [
    ['42', '6'],
    ['43', '6'],
  ].map((publicSignals) => ({ proof, publicSignals }));
  const invalid = await verifier.verifyBatch(key, claims);
  const malformed = await codeOf(verifier.verify(key, proof, ['-1', '6']));
  return [await verifier.verify(key, proof, ['42', '6']), invalid.map(({ index }) => index), malformed].join(' ');
};

exports.client = async ({ createClient }) => {
  const client = createClient({ url });
  const stop = new AbortController();
  const request = { leaves: ['11', '22', '33'], leaf_index: 1, depth: 4, external_hash: '5', fresh: true };
  const task = await client.prove(request, { signal: stop.signal });
  // The event stream stays open until the signal aborts.
  const cancelled = await codeOf(
    client.events({ signal: stop.signal, types: ['task.failed'], onOpen: () => stop.abort() }).next(),
  );
  return [task.public_signals[1], cancelled, await codeOf(client.verificationKey('absent'))].join(' ');
};

/** Nothing is closed, so the process exits only if the idle threads let it. */
exports.snarkjs = async ({ groth16 }) => {
  const prove = (input) => groth16.fullProve(input, 'product.wasm', 'product.zkey');
  const [{ proof, publicSignals }] = await Promise.all([prove(INPUT), prove(INPUT), prove(INPUT)]);
  const failure = await codeOf(prove({ a: 6, b: 0 }));
  return [publicSignals, await groth16.verify(key, publicSignals, proof), failure].join(' ');
};

exports.forwarded = async ({ wtns }) => String((await wtns.exportJson('product.wtns'))[1]);

exports.prover = async ({ circuitFromFiles, createProver, MerkleTree }) => {
  const circuit = await circuitFromFiles({ zkey: 'product.zkey', wasm: 'product.wasm' });
  const witnessLimits = { memoryBytes: 2 ** 26, timeoutMs: 60_000 };
  const results = [];
  for (const threads of [0, 2]) {
    const prover = await createProver({ threads });
    const stop = new AbortController();
    const onStage = (stage) => stage === 'prove' && stop.abort();
    results.push(await codeOf(prover.prove(circuit, INPUT, { signal: stop.signal, onStage })));
    // Bun must refuse the limits, which it cannot enforce.
    const limited = prover.prove(circuit, INPUT, { witnessLimits });
    const isRefused = process.versions.bun && (await codeOf(limited)) === 'backend_unavailable';
    results.push((await (isRefused ? prover.prove(circuit, INPUT) : limited)).publicSignals);
    await prover.close();
  }
  const leaves = Array.from({ length: 5000 }, (_, i) => BigInt(i + 1));
  const roots = [];
  for (const threads of [0, 2]) roots.push((await MerkleTree.build({ leaves, threads })).root);
  return [...results, roots[0] === roots[1]].join(' ');
};

exports.native = ({ circuitFromFiles, createProver }) =>
  codeOf(
    createProver({ kernel: 'native', threads: 2 }).then(async (prover) => {
      const circuit = await circuitFromFiles({ zkey: 'product.zkey', wasm: 'product.wasm' });
      return (await prover.prove(circuit, INPUT).finally(() => prover.close())).publicSignals;
    }),
  );
