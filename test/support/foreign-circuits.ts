/** The circuits that other projects published with their ceremony keys, and a valid input for each circuit. */
import type { PinnedPackage } from '../../bench/circuits/npm-package.ts';
import type { CircuitInput } from '../../src/client/index.ts';
import { HYDRA_S1, HYDRA_S2, HYDRA_S3, UNIREP } from './foreign-packages.ts';

interface ForeignCircuit {
  readonly name: string;
  readonly from: PinnedPackage;
  /** File paths relative to the root of the npm package that contains the circuit. */
  readonly files: { readonly zkey: string; readonly wasm: string; readonly vkey: string };
  readonly wires: number;
  readonly input: () => Promise<CircuitInput>;
  /** Expected public signals by index. */
  readonly expected?: Readonly<Record<number, string>>;
}

const zeros = (count: number): string[] => new Array<string>(count).fill('0');

interface Circomlibjs {
  buildPoseidon(): Promise<((inputs: readonly bigint[]) => Uint8Array) & { F: Field }>;
  buildEddsa(): Promise<{
    F: Field;
    prv2pub(key: Uint8Array): [Uint8Array, Uint8Array];
    signPoseidon(key: Uint8Array, message: Uint8Array): { R8: [Uint8Array, Uint8Array]; S: bigint };
  }>;
}
interface Field {
  e(value: bigint): Uint8Array;
  toObject(element: Uint8Array): bigint;
}

const circomlibjs = async (): Promise<Circomlibjs> => (await import('circomlibjs')) as unknown as Circomlibjs;

const unirep = (name: string) => ({
  zkey: `zksnarkBuild/${name}.zkey`,
  wasm: `zksnarkBuild/${name}.wasm`,
  vkey: `zksnarkBuild/${name}.vkey.json`,
});
const hydra = (name: string) => ({
  zkey: `lib/cjs/${name}.zkey`,
  wasm: `lib/cjs/${name}.wasm`,
  vkey: `lib/cjs/${name}-verification-key.json`,
});
const member = { identity_secret: '123456789', attester_id: '1000', epoch: '7', chain_id: '10' };

/**
 * Builds a minimal input for Sismo's Hydra S2 or S3 circuit. With this input, the circuit proves only vault ownership.
 */
async function vaultInput(prefix: 'statement' | 'claim'): Promise<CircuitInput> {
  const poseidon = await (await circomlibjs()).buildPoseidon();
  const vault = poseidon.F.toObject(poseidon([31415n, 27182n])).toString();
  return {
    vaultSecret: '31415',
    vaultNamespace: '27182',
    vaultIdentifier: vault,
    sourceIdentifier: '0',
    sourceSecret: '0',
    sourceCommitmentReceipt: zeros(3),
    destinationIdentifier: '0',
    destinationSecret: '0',
    destinationCommitmentReceipt: zeros(3),
    ...(prefix === 'claim' ? { sourceVaultNamespace: '0', destinationVaultNamespace: '0' } : {}),
    accountsTreeRoot: '0',
    accountMerklePathElements: zeros(20),
    accountMerklePathIndices: zeros(20),
    registryMerklePathElements: zeros(20),
    registryMerklePathIndices: zeros(20),
    registryTreeRoot: '0',
    sourceValue: '0',
    commitmentMapperPubKey: zeros(2),
    requestIdentifier: '0',
    proofIdentifier: '0',
    accountsTreeValue: '0',
    [`${prefix}Value`]: '0',
    [`${prefix}Comparator`]: '0',
    sourceVerificationEnabled: '0',
    destinationVerificationEnabled: '0',
    extraData: '42',
  };
}

/** Builds an input for Hydra S1: two signed accounts, with the source account in a nested Merkle tree. */
async function accountInput(): Promise<CircuitInput> {
  const { buildPoseidon, buildEddsa } = await circomlibjs();
  const [poseidon, eddsa] = [await buildPoseidon(), await buildEddsa()];
  const hash = (...inputs: bigint[]): bigint => poseidon.F.toObject(poseidon(inputs));
  const mapper = new Uint8Array(32).fill(7);
  const receipt = (address: bigint, secret: bigint): string[] => {
    const { R8, S } = eddsa.signPoseidon(mapper, eddsa.F.e(hash(address, hash(secret))));
    return [...R8.map((c) => eddsa.F.toObject(c)), S].map(String);
  };
  const climb = (leaf: bigint): bigint => zeros(20).reduce((node) => hash(node, 0n), leaf);
  const [source, destination, sourceSecret, destinationSecret, value, nullifier] = [11n, 12n, 13n, 14n, 5n, 99n];
  const accountsTreeRoot = climb(hash(source, value));
  return {
    sourceIdentifier: `${source}`,
    sourceSecret: `${sourceSecret}`,
    sourceCommitmentReceipt: receipt(source, sourceSecret),
    destinationIdentifier: `${destination}`,
    destinationSecret: `${destinationSecret}`,
    destinationCommitmentReceipt: receipt(destination, destinationSecret),
    accountsTreeRoot: `${accountsTreeRoot}`,
    accountMerklePathElements: zeros(20),
    accountMerklePathIndices: zeros(20),
    registryMerklePathElements: zeros(20),
    registryMerklePathIndices: zeros(20),
    registryTreeRoot: `${climb(hash(accountsTreeRoot, 77n))}`,
    accountsTreeValue: '77',
    sourceValue: `${value}`,
    claimedValue: `${value}`,
    isStrict: '1',
    chainId: '10',
    commitmentMapperPubKey: eddsa.prv2pub(mapper).map((c) => `${eddsa.F.toObject(c)}`),
    externalNullifier: `${nullifier}`,
    nullifier: `${hash(hash(sourceSecret, 1n), nullifier)}`,
  };
}

export const FOREIGN_CIRCUITS: readonly ForeignCircuit[] = [
  { name: 'UniRep signup', from: UNIREP, files: unirep('signup'), wires: 936, input: async () => member },
  {
    name: 'UniRep epochKeyLite',
    from: UNIREP,
    files: unirep('epochKeyLite'),
    wires: 505,
    input: async () => ({ ...member, nonce: '1', reveal_nonce: '1', sig_data: '555' }),
    expected: { 2: '555' },
  },
  {
    name: 'UniRep scopeNullifier',
    from: UNIREP,
    files: unirep('scopeNullifier'),
    wires: 6581,
    input: async () => ({
      ...member,
      nonce: '0',
      reveal_nonce: '0',
      sig_data: '556',
      scope: '8',
      data: ['1', '2', '3', '4', '5', '6'],
      state_tree_indices: zeros(17).map((_, i) => String(i % 2)),
      state_tree_elements: zeros(17).map((_, i) => String(i + 100)),
    }),
    expected: { 4: '556', 5: '8' },
  },
  { name: "Sismo's Hydra S1", from: HYDRA_S1, files: hydra('hydra-s1'), wires: 20_802, input: accountInput },
  {
    name: "Sismo's Hydra S2",
    from: HYDRA_S2,
    files: hydra('hydra-s2'),
    wires: 21_122,
    input: () => vaultInput('statement'),
  },
  {
    name: "Sismo's Hydra S3",
    from: HYDRA_S3,
    files: hydra('hydra-s3'),
    wires: 21_871,
    input: () => vaultInput('claim'),
  },
];
