/** Tests that `circuits add` and `circuits set-key` report mistakes before any upload, and what `zkraft info` says of a key. */
import assert from 'node:assert/strict';
import { readFileSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, afterEach, before, test } from 'node:test';
import { gzipSync } from 'node:zlib';
import { checkRegistration, type LocalCircuit } from '../../src/cli/commands/circuits/registration-checks.ts';
import type { Terminal } from '../../src/cli/framework/terminal.ts';
import { type Client, createClient, exportCircuit } from '../../src/client/node.ts';
import { sha256Hex } from '../../src/common/index.ts';
import type { GatewayOptions } from '../../src/gateway/index.ts';
import { G1_BYTES, parseZkey, writeZkey, type Zkey } from '../../src/prover/formats/index.ts';
import { encodeWtns, precheckCircuit } from '../../src/prover/internal.ts';
import { gatewayOn, type TestGateway, testGateway } from '../gateway/support.ts';
import { createApiKey } from '../store/support.ts';
import { ours, withPtau } from '../support/ceremonies.ts';
import { callCli } from '../support/cli.ts';
import { cachedCompile, SQUARE_CIRCUIT } from '../support/compiled-circuits.ts';
import { BENIGN_INPUT, hostileCircuit, TRIGGER_INPUT, UNSATISFIABLE_INPUT } from '../support/hostile-calculators.ts';
import { execute } from '../support/postgres.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const dir = temporaryDirectory('registration-checks');
const at = (name: string): string => join(dir, name);
const PRODUCT = { circuit_id: 'new', zkey: at('c.zkey'), wasm: at('c.wasm') };
const MIB = 2 ** 20;
let network: TestGateway;
let files: Awaited<ReturnType<typeof hostileCircuit>>;
let apiKey: string;
let client: Client;
const warnings: string[] = [];

const sql = (text: string) => execute(network.connectionString, text);
const startGateway = (options: Partial<GatewayOptions>) =>
  gatewayOn(network.store, {
    artifacts: network.store.artifacts,
    authentication: { mode: 'keys', keys: [], lookup: network.store.keys },
    ...options,
  });
let gateway: Awaited<ReturnType<typeof startGateway>>;

/** Makes the checks of the commands, without the SDK's upload that follows them. */
async function check(changes: Partial<LocalCircuit>, by = client): Promise<LocalCircuit> {
  const progress = () => ({ update() {}, stop() {} });
  const terminal = { note() {}, progress, warn: (text: string) => warnings.push(text) } as unknown as Terminal;
  const context = { client: by, terminal, signal: new AbortController().signal };
  return checkRegistration({ ...PRODUCT, ...changes }, context);
}

/** Calls `use` with a client of a gateway that has `options`, and that is the only one to have reported its limits. */
async function withLimits(options: Partial<GatewayOptions>, use: (limited: Client) => Promise<unknown>): Promise<void> {
  await sql('DELETE FROM service_reports');
  await using limited = await startGateway(options);
  await use(createClient({ url: limited.url, apiKey }));
}

/** Writes a copy of the key with other sizes. The file is sparse if its H points, which come last, are many. */
function writeResized(name: string, sizes: Partial<Zkey['header']>): string {
  const { header, sections } = parseZkey(files.zkey);
  const { wires, publics, domainSize } = { ...header, ...sizes };
  const points = (count: number) => new Uint8Array(count * G1_BYTES);
  const [ic, a, b2, c] = [points(publics + 1), points(wires), points(2 * wires), points(wires - publics - 1)];
  if (publics === header.publics) ic.set(sections.ic);
  const resized = { ic, coefficients: sections.coefficients, a, b1: a, b2, c, h: points(0) };
  const bytes = Buffer.from(writeZkey({ header: { ...header, ...sizes }, sections: resized }));
  bytes.writeBigUInt64LE(BigInt(domainSize * G1_BYTES), bytes.length - 8);
  writeFileSync(at(name), bytes);
  truncateSync(at(name), bytes.length + domainSize * G1_BYTES);
  return at(name);
}

before(async () => {
  files = await hostileCircuit('honest');
  const square = await cachedCompile(SQUARE_CIRCUIT);
  const ceremony = await withPtau(files.r1cs);
  for (const [name, content] of Object.entries({
    'c.zkey': files.zkey,
    'c.zkey.gz': gzipSync(files.zkey),
    'c.wasm': files.wasm,
    'c.r1cs': files.r1cs,
    'c.ptau': ceremony.ptau,
    'small.ptau': (await withPtau(files.r1cs, { domainSize: 2 })).ptau,
    'cut.zkey': files.zkey.subarray(0, -1),
    'initial.zkey.gz': gzipSync(await ours.init(ceremony)),
    'other.wasm': square.wasm,
    'other.r1cs': square.r1cs,
    'swapped.sym': '1,1,0,main.out\n2,2,0,main.b\n',
    'huge.ptau': 'ptau',
  })) {
    writeFileSync(at(name), content);
  }
  truncateSync(at('huge.ptau'), 65 * 2 ** 30);
  network = await testGateway({ circuitLimits: { validators: 0 } });
  gateway = await startGateway({});
  apiKey = await createApiKey(network.store, 'acme', ['read', 'circuits']);
  client = createClient({ url: gateway.url, apiKey });
  await client.addCircuit({ ...PRODUCT, circuit_id: 'product', r1cs: at('c.r1cs') });
  await sql('DELETE FROM uploads');
});
afterEach(async () => assert.deepEqual(await sql('SELECT digest FROM uploads'), []));
after(async () => {
  await gateway?.close();
  await network?.gateway.close();
});

test('each mistake in the files or the request is reported without an upload', async () => {
  const r1cs = at('c.r1cs');
  const cases: [Partial<LocalCircuit>, code: string, message: RegExp][] = [
    [{ zkey: at('cut.zkey') }, 'zkey_invalid', /truncated/],
    [{ zkey: at('initial.zkey.gz') }, 'key_refused', /no phase 2 contribution/],
    [
      { zkey: writeResized('wide.zkey', { publics: 4097, wires: 4098, domainSize: 8192 }) },
      'circuit_too_large',
      /4097 public signals.*4096/,
    ],
    [{ zkey: writeResized('d25.zkey', { domainSize: 2 ** 25 }) }, 'circuit_too_large', /2\^25.*2\^24/],
    [
      { zkey: writeResized('long.zkey', { wires: 32_769 }), wasm: undefined },
      'circuit_too_large',
      /32769 wires.*32,?768/,
    ],
    [{ wasm: at('other.wasm') }, 'circuit_wasm_invalid', /different circuits/],
    [{ public_inputs: ['b'] }, 'invalid_request', /"b", which is not a public input/],
    [{ public_inputs: [] }, 'invalid_request', /omits the input/],
    [{ sym: at('swapped.sym') }, 'invalid_request', /\.sym file .* does not match/],
    [{ r1cs: at('other.r1cs') }, 'zkey_invalid', /another circuit/],
    [{ sample_input: { a: 6, c: 7 } }, 'invalid_input', /sample input .* c is not an input/],
    [{ sample_input: { a: 6, b: [7, 8] } }, 'invalid_input', /b has 2 values; the circuit expects 1/],
    [{ sample_input: UNSATISFIABLE_INPUT }, 'unsatisfied_constraint', /sample input/],
    [
      { wasm: undefined, sample_witness: encodeWtns({ wires: 1, values: Uint8Array.of(1, ...Array(31).fill(0)) }) },
      'wtns_invalid',
      /has 1 wires/,
    ],
    [{ r1cs, ptau: at('small.ptau') }, 'ptau_unsuitable', /has 2\^1 powers, but this circuit needs 2\^2/],
    [{ r1cs, ptau: at('huge.ptau') }, 'artifact_too_large', /65 GiB.*64 GiB; use/],
    [{ circuit_id: 'merkle-x' }, 'invalid_request', /reserved/],
    [{ circuit_id: '-' }, 'invalid_request', /circuit_id/],
  ];
  for (const [changes, code, message] of cases) await assert.rejects(check(changes), { code, message }, `${message}`);
  const reader = createClient({ url: gateway.url, apiKey: await createApiKey(network.store, 'acme', ['read']) });
  await assert.rejects(check({}, reader), { code: 'forbidden', message: /circuits/ });
});

test('the checks return an unpacked key, and leave a sample witness unchanged', async () => {
  const witness = encodeWtns({ wires: 4, values: Uint8Array.from({ length: 128 }, (_, i) => Number(i === 0)) });
  const plain = await check({ zkey: at('c.zkey.gz'), wasm: undefined, sample_witness: Buffer.from(witness) });
  assert.deepEqual([readFileSync(plain.zkey), plain.sample_witness], [Buffer.from(files.zkey), Buffer.from(witness)]);
});

test('a machine with too little memory leaves the sample, or the whole calculator, to the validator', async () => {
  const request = { circuitId: 'new', paths: { zkey: at('c.zkey'), wasm: at('c.wasm') } };
  const codeOnlyBytes = 20 * files.wasm.length;
  precheckCircuit({ ...request, sampleInput: UNSATISFIABLE_INPUT }, codeOnlyBytes);
  assert.throws(() => precheckCircuit({ ...request, sampleInput: { a: 6 } }, codeOnlyBytes), { code: 'invalid_input' });
  precheckCircuit({ ...request, sampleInput: { a: 6 } }, codeOnlyBytes - 1);
});

test("a calculator that grows gets at most half of the client's memory, and is then left to the validator", async (t) => {
  writeFileSync(at('growing.wasm'), (await hostileCircuit('memory')).wasm);
  const instances = t.mock.method(WebAssembly, 'Instance');
  const paths = { zkey: at('c.zkey'), wasm: at('growing.wasm') };
  precheckCircuit({ circuitId: 'new', paths, sampleInput: TRIGGER_INPUT }, 128 * MIB);
  const memory = instances.mock.calls.at(-1)?.result?.exports.memory as WebAssembly.Memory;
  // The prover grows the memory of a failed calculator to its limit, to learn whether the host was the cause.
  assert.equal(Math.round(memory.buffer.byteLength / MIB), 64);
});

test('every form of circuits add, and set-key, makes the checks', async () => {
  await exportCircuit(client, { circuit_id: 'product', out: at('export') });
  writeResized('other.zkey', { wires: 5 });
  const cases = {
    'add new --zkey c.zkey --wasm other.wasm': 'circuit_wasm_invalid',
    'add new --from export --ptau small.ptau': 'ptau_unsuitable',
    'add merkle-x --circom absent.circom': 'invalid_request',
    'set-key product --zkey other.zkey --ptau c.ptau': 'zkey_invalid',
  };
  for (const [command, code] of Object.entries(cases)) {
    const args = ['circuits', ...command.split(' '), '--url', gateway.url];
    assert.match((await callCli(args, { ZKRAFT_API_KEY: apiKey }, dir)).stderr, new RegExp(`^zkraft: .*\\[${code}]`));
  }
});

test("the SDK refuses a suspended version, and the owner's limit on circuits", async () => {
  await client.suspendCircuit('product');
  const same = { ...PRODUCT, circuit_id: 'product', r1cs: at('c.r1cs') };
  await assert.rejects(client.addCircuit(same), { code: 'circuit_suspended' });
  await client.resumeCircuit('product');
  await withLimits({ circuitLimits: { ownerCircuitsMax: 1 } }, (limited) =>
    assert.rejects(limited.addCircuit(PRODUCT), { code: 'circuit_limit_exceeded' }),
  );
});

test('the quota must hold all files together, except those that the owner has stored or begun to upload', async () => {
  const { tree_bytes, file_bytes, task_bytes, log_bytes } = await client.usage();
  const [r1cs, ptau] = [Buffer.alloc(600, 'r1cs'), Buffer.alloc(600, 'ptau')];
  const bytesMax = tree_bytes + file_bytes + task_bytes + log_bytes + 1_000;
  await withLimits({ 'server.storage_bytes_max': bytesMax }, async (limited) => {
    const refusal = (needed: string) => ({
      code: 'storage_quota_exceeded',
      message: new RegExp(`need ${needed} .* only 1,000 B .* raise server.storage_bytes_max`),
    });
    await assert.rejects(limited.addCircuit({ ...PRODUCT, r1cs, ptau }), refusal('1.17 KiB'));
    const onProgress = () => assert.fail('a large file must be refused before it is hashed');
    const large = { ...PRODUCT, r1cs, ptau: Buffer.alloc(9 * MIB, 'ptau') };
    await assert.rejects(limited.addCircuit(large, { onProgress }), refusal('9(.00)? MiB'));
    // Only its digest tells this key from the stored one.
    await assert.rejects(
      limited.addCircuit({ ...PRODUCT, zkey: Buffer.alloc(files.zkey.length, 'zkey') }),
      refusal('.* KiB'),
    );
    const begun = { digest: sha256Hex(ptau), bytes: ptau.length };
    const { id } = await network.store.uploads.start('acme', begun, bytesMax);
    await limited.checkRegistration({ circuit_id: 'new', files: { ptau: begun, r1cs: { bytes: 400 } } });
    await network.store.uploads.remove('acme', id);
  });
});

test("a circuit must fit one validating gateway's memory and disk", async () => {
  const report = (validation: { memoryBytes: number; diskBytes: number }) =>
    network.store.monitoring.report({ role: 'gateway', name: 'other', certificates: [], validation });
  await withLimits({ 'circuits.validation_memory_bytes_max': 0 }, async (front) => {
    await assert.rejects(check({}, front), { code: 'validation_failed', message: /no gateway validates/ });
    await report({ memoryBytes: 1024 * MIB, diskBytes: 1_000 });
    await assert.rejects(check({}, front), {
      code: 'disk_full',
      message: /needs .* KiB .* has 1,000 B free; .*TMPDIR/,
    });
    // A new key is validated with the calculator and the r1cs file of the default version.
    const planned = { circuit_id: 'product', files: { zkey: { bytes: 1 } }, replaces_key: true };
    await assert.rejects(front.checkRegistration(planned), { code: 'disk_full' });
    await report({ memoryBytes: MIB, diskBytes: MIB });
    const message = /needs about \d+ MiB .* allows 1 MiB; set circuits.validation_memory_bytes_max/;
    await assert.rejects(check({}, front), { code: 'circuit_too_large', message });
    await sql("UPDATE service_reports SET updated_at = now() - interval '2 min'");
    await assert.rejects(check({}, front), { code: 'validation_failed' });
    await report({ memoryBytes: 1024 * MIB, diskBytes: MIB });
    await check({ sample_input: BENIGN_INPUT }, front);
  });
});

test('workers that are too small cause only a warning', async () => {
  await network.store.scheduling.claimCluster('cluster');
  for (const capacity of [
    {},
    { circuit: MIB, 'circuit/acme': 1024 * MIB },
    { circuit: MIB, 'circuit/other': 1024 * MIB },
  ]) {
    await sql(`UPDATE cluster SET capacity = '${JSON.stringify(capacity)}'`);
    await check({});
  }
  assert.match(warnings.join('\n'), /^a worker needs about \d+ MiB .* offers 1 MiB.*raise worker.memory_mb$/);
});

test('zkraft info gives the needs of a packed key that a registration uses, and says why a key cannot be proved', async () => {
  const needs = (await callCli(['info', 'c.zkey.gz', '--wasm', 'c.wasm', '--json'], {}, dir)).json();
  const { cost } = await client.getCircuit('product');
  assert.deepEqual(
    [needs.file_bytes, needs.calculator_bytes, needs.proof_bytes],
    [files.zkey.length + files.wasm.length, cost.witness_bytes, cost.proof_bytes],
  );
  const { code, stdout } = await callCli(['info', 'd25.zkey'], {}, dir);
  assert.match(stdout, /^Provable +no: .*2\^25.*\n.*estimate.*\nDisk +2 GiB/m);
  assert.equal(code, 1);
});
