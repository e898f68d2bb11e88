/** Holds the limits of the Solidity export against solc and anvil, and tests how each interface reports them. */
import assert from 'node:assert/strict';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, type TestContext, test } from 'node:test';
import solc from 'solc';
import { encodeFunctionData } from 'viem';
import { compile } from '../../examples/chain.ts';
import { createClient } from '../../src/client/index.ts';
import { exportCircuit } from '../../src/client/node.ts';
import { sha256Hex, type VerificationKey } from '../../src/common/index.ts';
import { setupHeaders } from '../../src/gateway/circuits/onchain-routes.ts';
import { renderVerifier, solidityVerifier, withVersionHeader } from '../../src/gateway/circuits/solidity-verifier.ts';
import { publicPtauFor } from '../../src/prover/internal.ts';
import { Anvil } from '../support/anvil.ts';
import { zkraft } from '../support/cli.ts';
import { scaled } from '../support/scale.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { get, memoryArtifacts, testGateway } from './support.ts';

const anvil = await Anvil.start();
after(() => anvil.stop());

/** Returns a key whose coordinates are distinct and have 32 bytes, which gives the largest contract. */
function keyWith(nPublic: number): VerificationKey {
  let count = 0;
  const coordinate = () => String(BigInt(`0x2f${sha256Hex(`${count++}`).slice(2)}`));
  const g1 = () => [coordinate(), coordinate(), '1'];
  const g2 = () => [g1(), g1()];
  const points = { vk_alpha_1: g1(), vk_beta_2: g2(), vk_gamma_2: g2(), vk_delta_2: g2() };
  return { nPublic, ...points, IC: Array.from({ length: nPublic + 1 }, g1) } as never;
}

/** Compiles and deploys the verifier. Returns `deployed`, or the error of solc or of the node. */
async function outcomeOf(nPublic: number, settings: object): Promise<string> {
  const sources = { main: { content: await renderVerifier(keyWith(nPublic)) } };
  const outputSelection = { '*': { '*': ['evm.bytecode.object'] } };
  const request = { language: 'Solidity', sources, settings: { ...settings, outputSelection } };
  const { contracts, errors } = JSON.parse(solc.compile(JSON.stringify(request)));
  if (contracts === undefined) return errors[0].message;
  const bytecode = contracts.main.Groth16Verifier.evm.bytecode.object;
  return await anvil.deploy({ abi: [], bytecode }).then(() => 'deployed', String);
}

const optimizer = { enabled: true };
const LIMITS: [title: string, settings: object, signalsMax: number][] = [
  ['without the optimizer', {}, 243],
  ['with the optimizer', { optimizer }, 245],
  ['with the optimizer and viaIR', { optimizer, viaIR: true }, 142],
];

for (const [title, settings, signalsMax] of scaled(LIMITS.slice(0, 2), LIMITS)) {
  test(`${title}, a verifier can be deployed if it has 1 to ${signalsMax} public signals`, async () => {
    assert.match(await outcomeOf(0, settings), /Array with zero length/);
    for (const count of [1, signalsMax]) assert.equal(await outcomeOf(count, settings), 'deployed');
    assert.match(await outcomeOf(signalsMax + 1, settings), /size/i);
  });
}

test('the export accepts 1 to 243 public signals, and otherwise gives the number and a remedy', async () => {
  for (const count of [1, 243]) assert.match(await solidityVerifier(keyWith(count)), /contract Groth16Verifier/);
  const code = 'verifier_unavailable';
  await assert.rejects(solidityVerifier(keyWith(0)), { code, message: /no public signal.*add a public/ });
  await assert.rejects(solidityVerifier(keyWith(244)), { code, message: /244 public signals.* 243 .*24,576.*hash/ });
});

test('a derived contract can call verifyProof only as an external function, whose result it then sees', async () => {
  const verifier = await solidityVerifier(keyWith(1));
  const gate = (callee: string) => `${verifier}
    contract Gate is Groth16Verifier {
      function check(uint[2] calldata a, uint[2][2] calldata b, uint[2] calldata c, uint[1] calldata s) external view {
        require(${callee}(a, b, c, s), "invalid proof");
      }
    }`;
  assert.throws(() => compile(gate('verifyProof'), 'Gate'), /Undeclared identifier/);
  const { abi } = compile(gate('this.verifyProof'), 'Gate');
  const { address: to } = await anvil.deploy(compile(gate('this.verifyProof'), 'Gate'));
  const zeros = [0n, 0n];
  const data = encodeFunctionData({ abi, functionName: 'check', args: [zeros, [zeros, zeros], zeros, [0n]] });
  await assert.rejects(anvil.call({ to, data }), /invalid proof/);
  const abiOf = (source: string) => compile(source, 'Groth16Verifier').abi;
  assert.deepEqual(abiOf(verifier), abiOf(verifier.replace(') external view', ') public view')));
});

/** Starts a gateway whose circuit merkle-8 has this single-party key. */
async function gatewayWith(t: TestContext, key: VerificationKey) {
  const artifacts = memoryArtifacts([8]);
  const [circuit] = await artifacts.circuits.listDefaults('', undefined, 1);
  assert.ok(circuit);
  const vkey = JSON.stringify(key);
  const blobs = new Map([vkey, 'r1cs', 'wasm', 'zkey'].map((text) => [sha256Hex(text), Buffer.from(text)]));
  Object.assign(circuit.manifest.files, { vkey: { digest: sha256Hex(vkey), bytes: vkey.length } });
  const read = async (digest: string) => blobs.get(digest) as Buffer;
  Object.assign(artifacts.blobs, {
    get: read,
    read: async function* (digest: string) {
      yield await read(digest);
    },
  });
  const { gateway } = await testGateway({ artifacts });
  t.after(() => gateway.close());
  return { url: gateway.url, circuit };
}

test('the verifier of a development key deploys only on a development chain, unless the user allows any', async (t) => {
  const key = keyWith(2);
  const { url, circuit } = await gatewayWith(t, key);
  const client = createClient({ url });
  const out = temporaryDirectory('verifier');
  const print = (...flags: string[]) => zkraft(['circuits', 'verifier', 'merkle-8', '--url', url, ...flags]);
  const [restricted, allowed] = await Promise.all([print(), print('--allow-single-party-keys')]);
  assert.match(restricted.stderr, /only on the chain IDs 31337 and 1337/);
  assert.match(allowed.stderr, /Warning: .* has single-party keys/);
  assert.equal(allowed.stdout.trim(), withVersionHeader(await renderVerifier(key), circuit).trim());
  // An export replaces either form of its own verifier, also with a public verifyProof.
  const unrestricted = await client.solidityVerifier('merkle-8', undefined, { allowSinglePartyKeys: true });
  writeFileSync(join(out, 'Verifier.sol'), unrestricted.replace(') external view', ') public view'));
  await exportCircuit(client, { circuit_id: 'merkle-8', out });
  assert.equal(readFileSync(join(out, 'Verifier.sol'), 'utf8').trim(), restricted.stdout.trim());

  const contract = compile(restricted.stdout, 'Groth16Verifier');
  await anvil.deploy(contract);
  const chainWith = async (id: string) => {
    const chain = await Anvil.start(['--chain-id', id]);
    t.after(() => chain.stop());
    return chain;
  };
  await (await chainWith('1337')).deploy(contract);
  const other = await chainWith('1');
  await assert.rejects(other.deploy(contract), /Development key: .*forge proofs.*--allow-single-party-keys/);
  await other.deploy(compile(allowed.stdout, 'Groth16Verifier'));

  for (const trustedSetup of ['ceremony', 'unknown']) {
    Object.assign(circuit.manifest, { trustedSetup });
    assert.equal(await client.solidityVerifier('merkle-8'), withVersionHeader(await renderVerifier(key), circuit));
  }
});

test('HTTP, the SDK and circuits verifier fail, and circuits export warns and writes the other files', async (t) => {
  const { url } = await gatewayWith(t, keyWith(250));
  const { status, json } = await get(url, '/api/v1/circuits/merkle-8/verifier.sol');
  assert.deepEqual([status, json.code], [409, 'verifier_unavailable']);
  await assert.rejects(createClient({ url }).solidityVerifier('merkle-8'), { code: json.code, message: json.error });
  const out = temporaryDirectory('verifier');
  const [printed, exported] = await Promise.all([
    zkraft(['circuits', 'verifier', 'merkle-8', '--url', url]),
    zkraft(['circuits', 'export', 'merkle-8', '--out', out, '--url', url]),
  ]);
  assert.deepEqual([printed.code, printed.stdout, exported.code], [2, '', 0], exported.stderr);
  assert.match(printed.stderr, /250 public signals/);
  assert.match(exported.stderr, /Warning: Verifier\.sol was not written: .*250 public signals/);
  assert.deepEqual(readdirSync(out).sort(), [
    'circuit.json',
    'circuit.r1cs',
    'circuit.wasm',
    'circuit.zkey',
    'verification_key.json',
  ]);
});

test('a ptau file that was recognized after the key was added changes the status, but not the source of the verifier', async () => {
  const [circuit = assert.fail()] = await memoryArtifacts([8]).circuits.listDefaults('', undefined, 1);
  const ptauDigest = publicPtauFor(2 ** 13).alternative?.sha256;
  Object.assign(circuit.manifest, { trustedSetup: 'ceremony', ptauFile: 'unrecognized', ptauDigest });
  assert.deepEqual(setupHeaders(circuit), { 'x-trusted-setup': 'ceremony', 'x-ptau-file': 'ppot_0080_13.ptau' });
  assert.match(
    withVersionHeader('\n', circuit),
    /ceremony with unrecognized ptau\n.*\n.*not one of the public Hermez files\..*\n.*\n.*file: unrecognized\n/,
  );
});
