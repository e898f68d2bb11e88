/**
 * Generates a Solidity verifier from the template in the installed snarkjs package. The template, and therefore the
 * generated contract, is licensed under GPL-3.0 (see NOTICE).
 *
 * snarkjs's own export function reads the zkey and starts one thread per core for curve arithmetic, although the
 * template needs only the verification key. This module therefore renders the template directly, with snarkjs's
 * template engine.
 */
import { readFile } from 'node:fs/promises';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import {
  invariant,
  setupLabel,
  setupStatusOf,
  UNRECOGNIZED_PTAU,
  type VerificationKey,
  withExternalVerify,
  ZkraftError,
} from '../../common/index.ts';
import type { PinnedCircuit } from '../../prover/artifacts/types.ts';
import { findSnarkjs } from '../../prover/backends/snarkjs/locate.ts';

/**
 * The most public signals with which the contract fits the 24,576 bytes of EIP-170, with or without solc's optimizer.
 * Each signal adds 95 bytes.
 */
const SIGNALS_MAX = 243;

type Template = (key: VerificationKey) => string;

let template: Template | undefined;

async function loadTemplate(): Promise<Template> {
  // snarkjs exports only its main module, build/main.cjs, so locate the template relative to that file.
  const main = findSnarkjs().file;
  const ejs = createRequire(main)('ejs') as { compile(text: string): Template };
  return ejs.compile(await readFile(join(main, '..', '..', 'templates', 'verifier_groth16.sol.ejs'), 'utf8'));
}

/** Returns the text that `snarkjs zkey export solidityverifier` writes for this key, with an external `verifyProof`. */
export async function renderVerifier(key: VerificationKey): Promise<string> {
  template ??= await loadTemplate();
  const source = withExternalVerify(template(key));
  invariant(/function verifyProof\(.*\) external /.test(source), 'verifyProof must be external');
  return source;
}

/** Like `renderVerifier`, but rejects with `verifier_unavailable` if the contract could not be compiled or deployed. */
export async function solidityVerifier(key: VerificationKey): Promise<string> {
  if (key.nPublic >= 1 && key.nPublic <= SIGNALS_MAX) return await renderVerifier(key);
  throw new ZkraftError(
    'verifier_unavailable',
    key.nPublic === 0
      ? 'the circuit has no public signal, and solc cannot compile a verifier without one; add a public input or an output to the circuit'
      : `the circuit has ${key.nPublic} public signals, and a verifier with more than ${SIGNALS_MAX} can exceed the EVM's limit of 24,576 bytes of code; ` +
          'make the signals private and publish their hash, or for a chain with a higher limit, use snarkjs zkey export solidityverifier and declare its verifyProof external',
  );
}

const CONTRACT_START = 'contract Groth16Verifier {\n';
/** `block.chainid` needs solc 0.8, but the template also accepts 0.7. */
const CHAIN_CHECK = `    // One party generated the key, so this contract can be deployed only on a development chain.
    constructor() {
        uint256 chain;
        assembly { chain := chainid() }
        require(
            chain == 31337 || chain == 1337,
            "Development key: whoever generated it can forge proofs, so it deploys only on chain IDs 31337 and 1337. Use a ceremony key, or export with zkraft circuits verifier ID --allow-single-party-keys."
        );
    }

`;

/** Adds a constructor that reverts unless the chain has one of the two IDs that development nodes use. */
export function forDevelopmentChains(source: string): string {
  invariant(source.includes(CONTRACT_START), "snarkjs's template must declare the contract Groth16Verifier");
  return source.replace(CONTRACT_START, CONTRACT_START + CHAIN_CHECK);
}

const SETUP_NOTES: Readonly<Record<PinnedCircuit['manifest']['trustedSetup'], string>> = {
  'single-party': 'WARNING: For development only. The party that generated the key can forge proofs.',
  unknown: 'WARNING: zkraft has not verified that the key comes from a ceremony.',
  ceremony: 'zkraft verified the contributions to the key, but not who made them.',
};
const PTAU_NOTE =
  'WARNING: The powers-of-tau file is not one of the public Hermez files. If one party made that file, that party can forge proofs.';

/**
 * Inserts a comment that identifies the key after the first line of a verifier, which is the licence identifier. The
 * comment depends only on the version, because solc puts a hash of the source into the bytecode. For the same
 * reason, it names the ptau file as the manifest does, even if a later release recognizes that file.
 */
export function withVersionHeader(source: string, { circuitId, digest, manifest }: PinnedCircuit): string {
  const lines = [
    `Circuit: ${circuitId}`,
    `Version: ${digest}`,
    `Setup status: ${setupLabel(setupStatusOf({ ...manifest, ptauDigest: undefined }))}`,
    SETUP_NOTES[manifest.trustedSetup],
    ...(manifest.ptauFile === UNRECOGNIZED_PTAU ? [PTAU_NOTE] : []),
    `Verification key SHA-256: ${manifest.files.vkey.digest}`,
    ...(manifest.ptauFile === undefined ? [] : [`Powers-of-tau file: ${manifest.ptauFile}`]),
    ...(manifest.ptauDigest === undefined ? [] : [`Powers-of-tau SHA-256: ${manifest.ptauDigest}`]),
  ];
  return source.replace('\n', () => `\n${lines.map((line) => `// ${line}\n`).join('')}`);
}
