/** Proves a Semaphore vote in the browser, and sends it to the contract. See README.md. */
import type { Identity } from '@semaphore-protocol/identity';
import { createWalletClient, type Hex, http, keccak256, parseAbi, publicActions, toHex } from 'viem';
import { pathFromBlocks, toCalldata } from 'zkraft/client';
import { createProver } from 'zkraft/prover/browser';

// serve.ts defines these.
declare const CONTRACT: Hex;
declare const RPC_URL: string;

const GROUP = 0n;
/** Identifies the poll. The contract accepts one vote of each member in each scope. */
const SCOPE = 2027n;
/** The circuit's depth is public. If it followed the length of the path, it would expose the newest members. */
const DEPTH = 20;

const chain = createWalletClient({ transport: http(RPC_URL, { retryCount: 0 }) }).extend(publicActions);
const semaphore = {
  address: CONTRACT,
  abi: parseAbi([
    'struct Proof { uint256 depth; uint256 root; uint256 nullifier; uint256 message; uint256 scope; uint256[8] points; }',
    'function getMerkleTreeRoot(uint256 group) view returns (uint256)',
    'function validateProof(uint256 group, Proof proof)',
    'error Semaphore__YouAreUsingTheSameNullifierTwice()',
    'error Semaphore__MerkleTreeRootIsExpired()',
    'error Semaphore__InvalidProof()',
  ]),
};

/** Receives the current step, and its completed fraction if that is known. */
type Report = (step: string, fraction?: number) => void;

/** Maps a message or a scope into the scalar field as the contract does. */
const toSignal = (value: bigint) => BigInt(keccak256(toHex(value, { size: 32 }))) >> 8n;

async function download(url: string): Promise<Blob> {
  const response = await fetch(url, { signal: AbortSignal.timeout(300_000) });
  if (!response.ok) throw new Error(`${url} cannot be downloaded (status ${response.status})`);
  return await response.blob();
}

/** Does the work that needs no secret. Call it while the member reads the page. */
export async function prepare(report: Report) {
  report('Downloading the circuit…');
  // Given URLs, the prover would request them again for each proof, and the host would learn who had found a path.
  const [zkey, wasm, prover] = await Promise.all([
    download(`semaphore-${DEPTH}.zkey`),
    download(`semaphore-${DEPTH}.wasm`),
    createProver(),
  ]);
  const circuit = { zkey, wasm };
  await prover.warm(circuit, { onProgress: (_, fraction) => report('Preparing the prover…', fraction) });
  return { prover, circuit };
}

/** Returns a proof for the contract. Every member makes the same requests. */
export async function prove(
  { prover, circuit }: Awaited<ReturnType<typeof prepare>>,
  identity: Identity,
  message: bigint,
  { signal, report }: { signal: AbortSignal; report: Report },
) {
  report('Reading the group…');
  // The root comes from the contract, because a host could mark a visitor with a root that nobody else uses.
  const root = await chain.readContract({ ...semaphore, functionName: 'getMerkleTreeRoot', args: [GROUP] });
  const { siblings, index } = await pathFromBlocks('group/', {
    leaf: identity.commitment,
    root,
    signal,
    onProgress: (fraction) => report('Reading the group…', fraction),
  });
  const input = {
    secret: identity.secretScalar,
    message: toSignal(message),
    scope: toSignal(SCOPE),
    merkleProofLength: siblings.length,
    merkleProofIndex: index as number, // Every path of a lean tree has it.
    merkleProofSiblings: Array.from({ length: DEPTH }, (_, level) => siblings[level] ?? 0n),
  };
  const { proof, publicSignals } = await prover.prove(circuit, input, {
    signal,
    onProgress: (_, fraction) => report('Proving that you are a member…', fraction),
  });
  const [a, b, c, [, nullifier]] = toCalldata(proof, publicSignals);
  const points = [...a, ...b[0], ...b[1], ...c] as const;
  return { depth: BigInt(DEPTH), root, nullifier, message, scope: SCOPE, points };
}

/**
 * Sends a vote, and returns the number of its block. The member's own wallet would identify the member, so the first
 * account of the development chain acts as the relayer. On a public chain, post the proof to a relayer instead.
 */
export async function relay(proof: Awaited<ReturnType<typeof prove>>): Promise<bigint> {
  const [account] = await chain.getAddresses();
  const call = { ...semaphore, functionName: 'validateProof', args: [GROUP, proof], account } as const;
  // A simulation gives the reason for a refusal, and costs no gas.
  await chain.simulateContract(call);
  const hash = await chain.writeContract({ ...call, chain: null });
  const { status, blockNumber } = await chain.waitForTransactionReceipt({ hash });
  if (status !== 'success') throw new Error('the transaction reverted');
  return blockNumber;
}
