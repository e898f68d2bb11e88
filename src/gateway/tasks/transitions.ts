/**
 * Plans transition chains, both for `POST /tasks/transition` and for the changes of a tree with `prove_transitions`.
 * See "Transition chains" in docs/design/trees.md.
 */
import type { Socket } from 'node:net';
import { CIRCUIT_TASK_ERRORS } from '../../api/common.ts';
import type { TransitionBody } from '../../api/submissions.ts';
import { ELEMENT_BYTES, type ErrorCode, invariant, UPDATES_MAX, ZkraftError } from '../../common/index.ts';
import type { PinnedCircuit } from '../../prover/artifacts/types.ts';
import {
  checkProvableShape,
  planTransition,
  splitTransition,
  transitionCircuit,
  transitionCircuitId,
} from '../../prover/internal.ts';
import {
  CHAIN_LINKS_MAX,
  type ChainPlanner,
  type ChangeRequest,
  changeCount,
  type LeafChange,
  type NewBatchItem,
  type NewTree,
  type StoredTree,
  type TreeCaller,
  type TreeHistory,
} from '../../store/index.ts';
import { transitionTask } from '../../tasks/index.ts';
import type { RequestAdmission } from '../admission.ts';
import type { Circuits } from '../circuits/cache.ts';
import { requestKeys } from '../circuits/key-provider.ts';
import type { GatewayOptions } from '../options.ts';
import { choosePool, type PoolChoices, poolOfCircuits } from './pools.ts';
import {
  type ChainOutline,
  planBatch,
  type ResolvedRequest,
  type Submitter,
  submissionOf,
  type TaskRequest,
} from './submission.ts';

/** Maximum number of appended leaves and updates in one chain. The limit equals the default append of an import. */
const CHAIN_LEAVES_MAX = 2 ** 16;
/** Approximate memory for one leaf of a planned chain: the packed leaf, the input and the published decimal value. */
const PLANNED_LEAF_BYTES = 4 * ELEMENT_BYTES;
/**
 * Approximate further memory for each update, which loads two pages and has its own siblings, and for each version,
 * which can add a link whose input is padded to the size of its circuit.
 */
const PLANNED_STEP_BYTES = 16 * 1024;
/** Largest reservation for one plan, so that any chain can be planned beside another owner's full share of the memory. */
const PLAN_BYTES_MAX = 56 * 2 ** 20;

/** Errors that are specific to transition requests. */
export const TRANSITION_ERRORS: readonly ErrorCode[] = [
  'tree_not_found',
  'tree_version_not_found',
  'wrong_tree_kind',
  'chain_too_long',
  'prover_crashed',
  'out_of_memory',
];

export interface TransitionDependencies extends Pick<GatewayOptions, 'trees' | 'artifacts' | 'hasher' | 'keyProvider'> {
  readonly circuits: Circuits;
  readonly poolChoices: PoolChoices;
}

type ChangeType = LeafChange['type'];
type ResolvedChain = Omit<ResolvedRequest, 'content'> & { readonly content: ChainOutline };

interface ChainOptions {
  readonly toVersion: number;
  readonly remedy: Remedy;
  /** The version of each circuit that the chain may use, by circuit ID. */
  readonly versions: ReadonlyMap<string, PinnedCircuit>;
  /** The client's connection. Planning stops when it closes. */
  readonly socket?: Socket;
}

export class Transitions {
  readonly #deps: TransitionDependencies;

  constructor(deps: TransitionDependencies) {
    this.#deps = deps;
  }

  /**
   * Returns the settings of a tree with the full digest of each circuit version. Rejects if they ask for transition
   * proofs that the network cannot make.
   */
  async checkSettings(given: NewTree): Promise<NewTree> {
    if (!given.provesTransitions && given.circuitVersions === null) return given;
    const depth = provableDepth(given, given.provesTransitions ? 'prove_transitions' : 'circuit_versions');
    const digests: string[] = [];
    for (const [i, prefix] of given.circuitVersions?.entries() ?? []) {
      digests.push((await this.#requested(prefix, depth, `circuit_versions[${i}]`)).digest);
    }
    const tree = { ...given, circuitVersions: given.circuitVersions && digests };
    // A tree may be append-only, so the keys for updates are not required until the first update.
    if (tree.provesTransitions) {
      await this.#ensureKeys(tree, 'append');
      await this.#usable(tree, depth, 'append');
    }
    return tree;
  }

  /** Requests the development keys that a change needs. Call this method before the change locks its tree. */
  async prepareChange(tree: NewTree, change: ChangeRequest): Promise<void> {
    if (needsChain(tree, change)) await this.#ensureKeys(tree, change.type);
  }

  /** Validates a body that matches `transitionBody`. */
  parse(body: TransitionBody, { owner, admission, socket }: Submitter): TaskRequest {
    const { tree_id: reference, from_version: from, tree_tag: tag, circuit_version: digest } = body;
    if ((body.to_version === undefined) === (tag === undefined)) {
      throw new ZkraftError('invalid_request', 'send exactly one of to_version and tree_tag', { field: 'to_version' });
    }
    const resolve = async (): Promise<ResolvedRequest> => {
      const { trees } = this.#deps;
      const to = body.to_version ?? (await trees.get(owner, reference, { tag, tagField: 'tree_tag' })).version;
      if (to <= from) {
        const remedy = to < from ? 'a chain leads only forwards, so swap the two' : 'there is no change to prove';
        const message = `to_version (${to}) must be greater than from_version (${from})`;
        throw new ZkraftError('invalid_request', message, { field: 'to_version', remedy });
      }
      const current = await trees.get(owner, reference);
      provableDepth(current, 'tree_id');
      for (const [field, number] of Object.entries({ from_version: from, to_version: to })) {
        if (number >= current.oldestVersion && number <= current.version) continue;
        const problem =
          number > current.version
            ? 'does not exist yet; choose a retained version'
            : 'has been pruned; choose a retained version, and in future prove versions sooner, raise trees.version_retention or use prove_transitions';
        throw new ZkraftError(
          'tree_version_not_found',
          `${field} ${number} ${problem} (the retained versions are ${current.oldestVersion} to ${current.version})`,
          { field },
        );
      }
      const [first, last] = await Promise.all([trees.get(owner, current.id, from), trees.get(owner, current.id, to)]);
      const leaves = last.sequence - first.sequence;
      checkLimit(to - from, CHAIN_LINKS_MAX, 'versions', SHORTER_RANGE);
      const versions = await trees.versions(owner, current.id, to - from, to + 1);
      const gap = versions.find(({ change }) => change.type === 'rollback' || change.type === 'truncate');
      if (gap !== undefined) {
        const change = gap.change.type === 'rollback' ? 'rollback' : 'truncation';
        const message = `version ${gap.version} is a ${change}, which a transition cannot span`;
        const remedy = 'prove the ranges before and after it separately';
        throw new ZkraftError('invalid_request', message, { field: 'from_version', remedy });
      }
      if (leaves === 0) {
        const message = `no leaf changes between versions ${from} and ${to}, so there is nothing to prove`;
        throw new ZkraftError('invalid_request', message, { field: 'from_version', remedy: 'choose a longer range' });
      }
      checkLimit(leaves, CHAIN_LEAVES_MAX, 'leaves', SHORTER_RANGE);
      // The planner hashes one update at a time, so an update costs far more time and memory than an appended leaf.
      const updates = leaves - (last.size - first.size);
      checkLimit(updates, UPDATES_MAX, 'updates', SHORTER_RANGE);
      if (leaves > updates) await this.#ensureKeys(current, 'append');
      if (updates > 0) await this.#ensureKeys(current, 'update');
      // Reserve after the keys exist, because each wait for keys runs the handler again.
      const bytes = leaves * PLANNED_LEAF_BYTES + (updates + to - from) * PLANNED_STEP_BYTES;
      admission.reserve(Math.min(bytes, PLAN_BYTES_MAX));
      const history = await trees.history(first, to);
      const chosen = await this.#choose(first, new Set(history.changes.map(({ type }) => type)), digest);
      return this.#outline(history, { toVersion: to, remedy: SHORTER_RANGE, versions: chosen, socket });
    };
    return { resolve };
  }

  /**
   * Returns the function that admits and plans the chain of a tree's change, if the change needs one. That function runs
   * in the change's transaction, so this method reads the circuits, pools and quotas beforehand. The store checks the chain's
   * bytes, because a removal may exceed the storage quota.
   */
  async planner(
    { owner, requestId, traceparent, keyId }: TreeCaller,
    target: StoredTree,
    change: ChangeRequest,
    admission: RequestAdmission,
  ): Promise<ChainPlanner | undefined> {
    if (!needsChain(target, change)) return undefined;
    const options = { owner, requestId, traceparent, keyId, priority: 0, fresh: false };
    const tree = await this.#deps.trees.get(owner, target.id);
    const prepared = this.#choose(tree, new Set([change.type])).then(async (versions) => {
      const pools = await this.#deps.poolChoices.of(owner);
      // A chain has at most one link for each leaf. For a removal by value, the number of leaves is an estimate.
      return { versions, pools, reserveQuota: await admission.prepareQuota(changeCount(change), 0) };
    });
    // Defer an error, because a repeated request succeeds without a new chain.
    await prepared.catch(() => {});
    return async (history, isRemoval) => {
      if (String(history.tree.circuitVersions) !== String(tree.circuitVersions)) {
        throw new ZkraftError('tree_busy', 'the circuit_versions of the tree have just changed', {
          remedy: 'retry the request',
        });
      }
      const { versions, pools, reserveQuota } = await prepared;
      const outline = this.#outline(history, { toVersion: history.tree.version + 1, remedy: SMALLER_CHANGE, versions });
      // Nothing may block a removal, so its chain waits for a pool that is lost.
      const pool = (isRemoval ? poolOfCircuits : choosePool)(pools, outline.content.circuitIds);
      let exceedsQuota = false;
      try {
        reserveQuota(outline.content.circuitDigests.length);
      } catch (error) {
        exceedsQuota = isRemoval && ['proof_quota_exceeded', 'backlog_full'].includes(ZkraftError.from(error).code);
        if (!exceedsQuota) throw error;
      }
      return { chain: await planBatch(submissionOf(outline, { pool, ...options }), outline.content), exceedsQuota };
    };
  }

  /** Divides the changes into links and chooses their circuits, without hashing. */
  #outline(history: TreeHistory, { toVersion, remedy, versions, socket }: ChainOptions): ResolvedChain {
    const { tree, read, changes } = history;
    const leaves = changes.reduce((sum, change) => sum + changeCount(change), 0);
    checkLimit(leaves, CHAIN_LEAVES_MAX, 'leaves', remedy);
    const circuits = [...versions.keys()];
    const links = splitTransition(tree, changes, circuits).map(
      ({ circuitId }) => versions.get(circuitId) as PinnedCircuit,
    );
    checkLimit(links.length, CHAIN_LINKS_MAX, 'links', remedy);
    const [first] = links;
    invariant(first, 'a chain must have at least one link');
    const plan = async (): Promise<NewBatchItem[]> => {
      const options = { state: tree, sequence: tree.sequence, read, hasher: this.#deps.hasher, changes, circuits };
      const items: NewBatchItem[] = [];
      for await (const planned of planTransition(options)) {
        if (socket?.destroyed)
          throw new ZkraftError('cancelled', 'the client disconnected while the chain was planned');
        const circuitDigest = (links[items.length] as PinnedCircuit).digest;
        items.push({ ...(await transitionTask(planned)), link: planned.link, circuitDigest });
      }
      return items;
    };
    const content: ChainOutline = {
      kind: 'chain',
      fromVersion: tree.version,
      circuitIds: links.map((link) => link.circuitId),
      circuitDigests: links.map((link) => link.digest),
      plan,
    };
    return { circuit: first, group: tree.id, trees: [{ id: tree.id, version: toVersion }], content };
  }

  /** Calls `requestKeys` if the tree's depth has no keys for this type of change. */
  async #ensureKeys(tree: NewTree, type: ChangeType): Promise<void> {
    const { artifacts, keyProvider } = this.#deps;
    if (keyProvider === undefined || tree.circuitVersions !== null) return;
    const depth = provableDepth(tree, 'tree_id');
    if ((await artifacts.circuits.list()).some((circuit) => fits(circuit, type, depth))) return;
    // The sizes are small, because the request waits while the keys are generated.
    const size = type === 'update' ? 2 : Math.min(16, 2 ** Math.ceil(depth / 2));
    requestKeys(keyProvider, transitionCircuitId(type, depth, size));
  }

  /** Returns the version of each circuit that a chain may use, by circuit ID. */
  async #choose(tree: NewTree, types: ReadonlySet<ChangeType>, digest?: string): Promise<Map<string, PinnedCircuit>> {
    const depth = provableDepth(tree, 'tree_id');
    const requested = digest === undefined ? undefined : await this.#requested(digest, depth, 'circuit_version');
    if (requested && tree.circuitVersions?.includes(requested.digest) === false) {
      const message = 'circuit_version is not among the circuit_versions of the tree';
      const remedy = 'choose one of those, or omit it';
      throw new ZkraftError('invalid_request', message, { field: 'circuit_version', remedy });
    }
    const chosen = new Map<string, PinnedCircuit>();
    for (const type of types) {
      const circuits = requested && fits(requested, type, depth) ? [requested] : await this.#usable(tree, depth, type);
      // Of several versions of one circuit, the first in the tree's list is used.
      for (const circuit of circuits.toReversed()) chosen.set(circuit.circuitId, circuit);
    }
    return chosen;
  }

  /** Returns the version that a request field names. Rejects unless the version fits the tree and accepts tasks. */
  async #requested(digest: string, depth: number, field: string): Promise<PinnedCircuit> {
    const circuit = await this.#deps.artifacts.circuits.findBuiltInVersion(digest, field);
    if (circuit && (fits(circuit, 'append', depth) || fits(circuit, 'update', depth))) {
      return await this.#deps.circuits.forTask(undefined, circuit.circuitId, circuit.digest);
    }
    throw new ZkraftError(
      'circuit_not_found',
      `${field} is not a version of a merkle-append-${depth}-N or merkle-update-${depth}-N circuit; GET /api/v1/circuits lists the available circuits and their versions`,
      { field },
    );
  }

  /** Returns the allowed versions of one type that accept tasks. If there are none, rejects with the reason. */
  async #usable(tree: NewTree, depth: number, type: ChangeType): Promise<PinnedCircuit[]> {
    const { artifacts, circuits } = this.#deps;
    const listed = tree.circuitVersions;
    const known = listed && (await artifacts.circuits.byDigests(listed));
    const all = known ? listed.flatMap((digest) => known.get(digest) ?? []) : await artifacts.circuits.list();
    const allowed = all.filter((circuit) => fits(circuit, type, depth));
    const usable: PinnedCircuit[] = [];
    let firstError: unknown;
    for (const { circuitId, digest } of allowed) {
      try {
        usable.push(await circuits.forTask(undefined, circuitId, digest));
      } catch (error) {
        if (!CIRCUIT_TASK_ERRORS.includes(ZkraftError.from(error).code)) throw error;
        firstError ??= error;
      }
    }
    if (usable.length > 0) return usable;
    const example = transitionCircuitId(type, depth, type === 'append' ? Math.min(256, 2 ** depth) : 4);
    const message =
      listed === null
        ? `no keys are published for merkle-${type}-${depth}-N; choose a size and publish it, as in zkraft setup --circuit ${example} --publish`
        : `the circuit_versions of the tree include no merkle-${type}-${depth}-N circuit; add one with zkraft trees set-circuits TREE --circuit-versions DIGESTS or PATCH /api/v1/trees/{id}`;
    throw firstError ?? new ZkraftError('circuit_unavailable', message);
  }
}

const needsChain = (tree: NewTree, change: ChangeRequest): change is ChangeRequest & { type: ChangeType } =>
  tree.provesTransitions && (change.type === 'append' || change.type === 'update') && changeCount(change) > 0;

/** Returns the depth of a tree whose transitions can be proved. Otherwise throws an error that names `field`. */
function provableDepth({ shape, publicLeaves }: NewTree, field: string): number {
  if (shape.kind === 'sparse') {
    const message = `${field}: a sparse tree has no transition proofs`;
    const remedy = 'use a fixed tree, or prove a key with POST /api/v1/tasks/merkle';
    throw new ZkraftError('wrong_tree_kind', message, { field, remedy });
  }
  checkProvableShape(shape, field);
  if (publicLeaves) return shape.depth;
  throw new ZkraftError(
    'invalid_request',
    `${field}: transition proofs publish their leaves, but the leaves of this tree are private`,
    { field, remedy: 'create a tree with public_leaves: true' },
  );
}

function fits({ circuitId, manifest }: PinnedCircuit, type: ChangeType, depth: number): boolean {
  const circuit = transitionCircuit(circuitId);
  return manifest.owner === undefined && circuit?.type === type && circuit.depth === depth;
}

interface Remedy {
  readonly text: string;
  readonly field?: string;
}

const SHORTER_RANGE: Remedy = { text: 'prove the range in several parts', field: 'to_version' };
const SMALLER_CHANGE: Remedy = { text: 'the tree is unchanged, so send the change in several parts' };

function checkLimit(
  count: number,
  max: number,
  unit: 'versions' | 'leaves' | 'updates' | 'links',
  { text, ...where }: Remedy,
): void {
  if (count <= max) return;
  const alternative = unit === 'links' ? ', or publish a larger circuit' : '';
  const message = `the transition chain would have ${count} ${unit}, and the limit is ${max}; ${text}${alternative}`;
  throw new ZkraftError('chain_too_long', message, where);
}
