/** The keys that the user of `zkraft verify` has chosen, and the search for the one that verifies each proof. */
import type { Circuit } from '../../../client/index.ts';
import { pickSetupStatus, setupLabel, ZkraftError } from '../../../common/index.ts';
import type { VerificationKeyLike } from '../../../prover/internal.ts';
import type { ProofVerifier } from '../../../prover/verifier/node.ts';
import { readJson } from '../../framework/inputs.ts';
import type { GatewayContext } from '../network/gateway-calls.ts';
import { readSavedKey, type SavedProof } from './saved-proofs.ts';

const BATCH_PROOFS = 64;

export interface ChosenKey {
  /** The cast to this type is safe, because the verifier validates the key. */
  readonly json: VerificationKeyLike;
  /** The version to which the key belongs, if it came from the network. */
  readonly circuit?: Circuit;
}

/** The keys of `--vkey`, `--circuit` or `--saved-keys`. */
export interface ChosenKeys {
  /** Yields the keys with which `proof` may verify, the likeliest first. */
  candidates(proof: SavedProof): AsyncIterable<ChosenKey>;
  /** Whether consecutive proofs that were saved with different keys are likely to need different keys. */
  readonly followsFiles: boolean;
  /** Names the keys that were used, as notes and as fields of the JSON result. */
  describe(used: ReadonlySet<Circuit>): { readonly notes: readonly string[]; readonly fields: object };
}

export async function keyInFile(path: string): Promise<ChosenKeys> {
  const key = { json: (await readJson(path, 'vkey')) as VerificationKeyLike };
  return {
    async *candidates() {
      yield key;
    },
    followsFiles: false,
    describe: () => ({ notes: [], fields: { vkey: path } }),
  };
}

export function savedKeys(): ChosenKeys {
  // The last key is kept, because it can be part of a bundle of many megabytes.
  let last: (ChosenKey & { readonly path: string }) | undefined;
  let hasSeveral = false;
  return {
    async *candidates({ keyPath: path }) {
      if (last?.path !== path) {
        hasSeveral = last !== undefined;
        last = { path, json: (await readSavedKey(path)) as VerificationKeyLike };
      }
      yield last;
    },
    followsFiles: true,
    describe: () => ({
      notes: [`Using ${hasSeveral ? 'the key that was saved with each proof' : `the key in ${last?.path}`}.`],
      fields: { vkey: hasSeveral ? null : last?.path },
    }),
  };
}

/**
 * Returns the keys of a circuit's versions, except retired ones and development keys that the network refuses. Each is
 * downloaded when a proof first needs it. Rejects with `single_party_key` if that leaves none.
 */
export async function circuitKeys(id: string, { client }: GatewayContext): Promise<ChosenKeys> {
  const [current, network] = await Promise.all([client.getCircuit(id), client.identity()]);
  // The default version comes first, and stands for any other version with the same key.
  const live = [current, ...current.versions].filter(({ status }) => status !== 'retired');
  const trusted = live.filter((each) => each.trusted_setup !== 'single-party' || network.allows_single_party_keys);
  if (trusted.length === 0) {
    throw new ZkraftError('single_party_key', `${id} has only development keys, which this network refuses`, {
      remedy: `install a ceremony key or, to trust such a key anyway, save it with zkraft circuits vkey ${id} and pass --vkey`,
    });
  }
  const versionsByKey = new Map<string, string>();
  for (const { verification_key_id: keyId, circuit_version: version } of trusted) {
    if (!versionsByKey.has(keyId)) versionsByKey.set(keyId, version);
  }
  const hasRetired = current.versions.some(({ status }) => status === 'retired');
  const downloaded = new Map<string, ChosenKey>();
  let versions = [...versionsByKey.values()];
  return {
    async *candidates() {
      for (const version of versions) {
        const key = downloaded.get(version) ?? {
          circuit: version === current.circuit_version ? current : await client.getCircuit(id, version),
          json: await client.verificationKey(id, version),
        };
        downloaded.set(version, key);
        // A search ends at the key that fits, so the next one begins with that key.
        versions = [version, ...versions.filter((other) => other !== version)];
        yield key;
      }
    },
    followsFiles: true,
    describe: (used) => ({
      notes: [
        ...[...used].map(
          (each) => `Using the key of ${id}, version ${each.circuit_version.slice(0, 8)}, setup: ${setupLabel(each)}.`,
        ),
        ...(hasRetired ? [`The keys of the retired versions of ${id} are not accepted.`] : []),
        ...(trusted.length < live.length ? [`This network does not accept the development keys of ${id}.`] : []),
      ],
      fields: {
        circuit_id: id,
        versions: [...used].map((each) => ({ circuit_version: each.circuit_version, ...pickSetupStatus(each) })),
      },
    }),
  };
}

interface KeyPolicy {
  readonly allowInsecureKey: boolean;
}

/**
 * Yields each proof with the chosen key that verifies it. Ends after the first proof for which there is none, and rejects
 * if that proof is malformed.
 */
export async function* verifyEach(
  proofs: AsyncIterable<SavedProof>,
  keys: ChosenKeys,
  verifier: ProofVerifier,
  policy: KeyPolicy,
): AsyncGenerator<{ readonly proof: SavedProof; readonly key: ChosenKey | undefined }> {
  let key: ChosenKey | undefined;
  let keyPath: string | undefined;
  for await (let rest of batchesOf(proofs, keys.followsFiles)) {
    if (keys.followsFiles && rest[0]?.keyPath !== keyPath) key = undefined;
    keyPath = rest[0]?.keyPath;
    while (rest.length > 0) {
      // Rejecting a proof takes far longer than accepting one, so a single proof selects the key for those after it.
      if (key === undefined) {
        const proof = rest.shift() as SavedProof;
        key = await findKey(proof, keys, verifier, policy);
        yield { proof, key };
        if (key === undefined) return;
        continue;
      }
      const rejected = new Set((await verifier.verifyBatch(key.json, rest, policy)).map(({ index }) => index));
      for (const [i, proof] of rest.entries()) if (!rejected.has(i)) yield { proof, key };
      rest = rest.filter((_, i) => rejected.has(i));
      if (rest.length > 0) key = undefined;
    }
  }
}

/** Groups consecutive proofs that can be verified together. */
async function* batchesOf(proofs: AsyncIterable<SavedProof>, followsFiles: boolean): AsyncGenerator<SavedProof[]> {
  const batch: SavedProof[] = [];
  for await (const proof of proofs) {
    const hasOtherKey = followsFiles && batch.length > 0 && proof.keyPath !== batch[0]?.keyPath;
    if (hasOtherKey || batch.length === BATCH_PROOFS) yield batch.splice(0);
    batch.push(proof);
  }
  yield batch;
}

/** Returns the key that verifies `proof`, if any. Rejects if the proof is malformed for every key. */
async function findKey(proof: SavedProof, keys: ChosenKeys, verifier: ProofVerifier, policy: KeyPolicy) {
  const errors = [];
  for await (const key of keys.candidates(proof)) {
    const [bad] = await verifier.verifyBatch(key.json, [proof], policy);
    if (bad === undefined) return key;
    errors.push(bad.error);
  }
  // The versions of a circuit can have different numbers of public signals.
  const [error] = errors;
  if (error === undefined || errors.includes(undefined)) return undefined;
  throw new ZkraftError(error.code, `${proof.place}: ${error.message}`, { field: error.field, remedy: proof.advice });
}
