/**
 * Entry point of `npm run gen:auth-input [-- FILE]`, which writes the input of the benchmark circuit `authv2`. An identity
 * with one authentication claim signs a challenge. The identity is in its genesis state, so the circuit checks that it is
 * absent from the global identity state tree. iden3's libraries compute the trees, the hashes and the signature. Every
 * run gives the same result, and takes a few minutes.
 *
 * The formats of claims and identifiers are those of https://docs.iden3.io/protocol/spec.
 */
import { writeFileSync } from 'node:fs';
import { InMemoryDB, Merkletree } from '@iden3/js-merkletree';
import { element, SPARSE_KEYS } from '../bench/circuits/fixtures.ts';
import { sha256, toBytesBE } from '../src/common/index.ts';

type Point = readonly [Uint8Array, Uint8Array];

/** The parts of circomlibjs's EdDSA that this script uses. A `Uint8Array` is a private key or a field element. */
interface Eddsa {
  readonly F: { e(value: bigint): Uint8Array; toObject(element: Uint8Array): bigint };
  poseidon(inputs: readonly bigint[]): Uint8Array;
  prv2pub(privateKey: Uint8Array): Point;
  signPoseidon(privateKey: Uint8Array, message: Uint8Array): { R8: Point; S: bigint };
}

const IDENTITY_DEPTH = 40;
const GLOBAL_DEPTH = 64;
/** The schema hash of an authentication claim with a Baby Jubjub key. */
const AUTH_SCHEMA = 80551937543569765027552589160822318028n;
/** The type of an identifier: 0x01 for the method `iden3`, and then 0x11 for Polygon's main network. */
const ID_TYPE = 0x1101n;

const { buildEddsa } = (await import('circomlibjs')) as unknown as { buildEddsa(): Promise<Eddsa> };
const eddsa = await buildEddsa();
const integer = (value: Uint8Array): bigint => eddsa.F.toObject(value);
const hash = (inputs: readonly bigint[]): bigint => integer(eddsa.poseidon(inputs));

/** Builds a tree, and returns its root and the path of a present or absent key. */
async function lookup(depth: number, entries: readonly (readonly [bigint, bigint])[], key: bigint) {
  const tree = new Merkletree(new InMemoryDB(new Uint8Array()), true, depth);
  for (const entry of entries) await tree.add(...entry);
  const root = await tree.root();
  const { proof } = await tree.generateProof(key, root);
  const used = proof.allSiblings();
  const siblings = Array.from({ length: depth }, (_, i) => used[i]?.bigInt() ?? 0n);
  return { root: root.bigInt(), siblings, otherLeaf: proof.nodeAux };
}

/** Derives an identifier. In little-endian order, it has the type, the state's last 27 bytes, and a sum of those bytes. */
function identifierOf(state: bigint): bigint {
  const body = ID_TYPE | ((state >> 40n) << 16n);
  const checksum = toBytesBE(body).reduce((sum, byte) => sum + byte, 0);
  return body | (BigInt(checksum) << 232n);
}

// This key has a path of 14 levels in the global tree. That is typical, and a shorter path would be faster to prove.
const privateKey = sha256('secret key');
const revocationNonce = BigInt.asUintN(64, element('revocation nonce'));
const claimIndex = [AUTH_SCHEMA, 0n, ...eddsa.prv2pub(privateKey).map(integer)];
const claimValue = [revocationNonce, 0n, 0n, 0n];
const claims = await lookup(IDENTITY_DEPTH, [[hash(claimIndex), hash(claimValue)]], hash(claimIndex));
// A new identity has no revocations and no earlier roots, so those two trees are empty.
const state = hash([claims.root, 0n, 0n]);
const id = identifierOf(state);

const states = Array.from({ length: SPARSE_KEYS }, (_, i): [bigint, bigint] => [
  element(`identity ${i}`),
  element(`state ${i}`),
]);
const identities = await lookup(GLOBAL_DEPTH, states, hash([id]));

const challenge = element('challenge');
const signature = eddsa.signPoseidon(privateKey, eddsa.F.e(challenge));

const input = {
  genesisID: id,
  profileNonce: 0n,
  state,
  claimsTreeRoot: claims.root,
  revTreeRoot: 0n,
  rootsTreeRoot: 0n,
  authClaim: [...claimIndex, ...claimValue],
  authClaimIncMtp: claims.siblings,
  authClaimNonRevMtp: Array(IDENTITY_DEPTH).fill(0n),
  authClaimNonRevMtpNoAux: 1n,
  authClaimNonRevMtpAuxHi: 0n,
  authClaimNonRevMtpAuxHv: 0n,
  challenge,
  challengeSignatureR8x: integer(signature.R8[0]),
  challengeSignatureR8y: integer(signature.R8[1]),
  challengeSignatureS: signature.S,
  gistRoot: identities.root,
  gistMtp: identities.siblings,
  gistMtpNoAux: identities.otherLeaf ? 0n : 1n,
  gistMtpAuxHi: identities.otherLeaf?.key.bigInt() ?? 0n,
  gistMtpAuxHv: identities.otherLeaf?.value.bigInt() ?? 0n,
};
const json = JSON.stringify(input, (_, value) => (typeof value === 'bigint' ? `${value}` : value), 2);
writeFileSync(process.argv[2] ?? 'bench/circuits/authv2-input.json', `${json}\n`);
