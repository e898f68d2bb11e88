/**
 * The replicated membership record, which maps the core's node IDs to names and addresses.
 *
 * The record is replicated in the `context` field of configuration changes and in snapshots, so all nodes agree on it
 * at each log index. A node that lost its disk gets a new ID, and cannot rejoin under its name until the member with
 * the old ID is removed (safety rule 8 in ../README.md).
 *
 * The record also holds the history of forced recoveries (`Lineage`). A recovered log can be shorter than the lost one,
 * so log indexes can repeat. An external system must therefore compare `(generation, index)`, not the index alone, to
 * reject outdated writes. The list of predecessor clusters lets a recovered cluster take over the external resources of
 * the lost cluster.
 *
 * The encoding is JSON, because the record is small and JSON is easy to inspect. Decoding is deterministic and never
 * throws: every node ignores malformed input in the same way.
 */
import type { ConfState, NodeId } from '../types.ts';

export interface Member {
  readonly nodeId: NodeId;
  /** Node name chosen by the operator, unique within the cluster. */
  readonly name: string;
  /** Random UUID, sent in handshakes. A node that loses its data directory gets a new UUID and a new `nodeId`. */
  readonly incarnationId: string;
  /** Raft address as host:port, resolved on every connection attempt. */
  readonly raftAddress: string;
  /** Address at which the application serves its clients, as host:port. */
  readonly clientAddress: string;
  /**
   * Newest format version of state machine commands that the node can apply. Absent if the node has not reported a
   * version.
   */
  readonly hostVersion?: number;
}

/** Returns a placeholder for a node that is in the configuration but not yet in the membership record. */
export const placeholderMember = (nodeId: NodeId): Member => ({
  nodeId,
  name: '',
  incarnationId: '',
  raftAddress: '',
  clientAddress: '',
});

export type MemberRole = 'voter' | 'learner';

const FIRST_GENERATION = 1;
const TEXT_MAX = 255;
/** Maximum number of predecessor clusters in the record. */
const PREDECESSORS_MAX = 16;

/** The recovery history of a cluster. */
export interface Lineage {
  /** Generation of the cluster: 1 for a new cluster, incremented by each forced recovery. */
  readonly generation: number;
  /** IDs of the clusters from which this cluster was recovered, oldest first. */
  readonly predecessors: readonly string[];
}

export const INITIAL_LINEAGE: Lineage = { generation: FIRST_GENERATION, predecessors: [] };

function isMember(value: unknown): value is Member {
  if (typeof value !== 'object' || value === null) return false;
  const { nodeId, hostVersion, ...texts } = value as Record<string, unknown>;
  if (!Number.isSafeInteger(nodeId) || (nodeId as number) <= 0) return false;
  if (hostVersion !== undefined && !(Number.isSafeInteger(hostVersion) && (hostVersion as number) >= 0)) return false;
  return ['name', 'incarnationId', 'raftAddress', 'clientAddress'].every(
    (key) => typeof texts[key] === 'string' && (texts[key] as string).length <= TEXT_MAX,
  );
}

/** Copies the known fields in a fixed order, so that equal members have identical encodings. */
const canonical = ({ nodeId, name, incarnationId, raftAddress, clientAddress, hostVersion = 0 }: Member): Member => ({
  nodeId,
  name,
  incarnationId,
  raftAddress,
  clientAddress,
  ...(hostVersion > 0 && { hostVersion }),
});

/**
 * Encodes a membership record as JSON: an array of members or, after a forced recovery, an object that also holds the
 * generation and the predecessor cluster IDs.
 */
const encode = (members: readonly Member[], { generation, predecessors }: Lineage): Uint8Array => {
  const list = members.map(canonical);
  const record = generation === FIRST_GENERATION ? list : { generation, succeeds: predecessors, members: list };
  return new TextEncoder().encode(JSON.stringify(record));
};

export const sameMember = (a: Member, b: Member): boolean =>
  JSON.stringify(canonical(a)) === JSON.stringify(canonical(b));

/** Encodes member records as the `context` of a configuration change. Only forced recovery passes `lineage`. */
export const encodeMembers = (members: readonly Member[], lineage: Lineage = INITIAL_LINEAGE): Uint8Array =>
  encode(members, lineage);

interface MembershipRecord extends Lineage {
  readonly members: readonly Member[];
}

function decode(bytes: Uint8Array): MembershipRecord {
  let parsed: unknown;
  try {
    parsed = bytes.length === 0 ? [] : JSON.parse(new TextDecoder().decode(bytes));
  } catch {
    parsed = [];
  }
  const record = (Array.isArray(parsed) ? { members: parsed } : (parsed ?? {})) as Record<string, unknown>;
  const { generation, succeeds: predecessors, members } = record;
  return {
    generation:
      Number.isSafeInteger(generation) && (generation as number) > FIRST_GENERATION
        ? (generation as number)
        : FIRST_GENERATION,
    predecessors: Array.isArray(predecessors)
      ? predecessors.filter((id) => typeof id === 'string').slice(-PREDECESSORS_MAX)
      : [],
    members: Array.isArray(members) ? members.filter(isMember).map(canonical) : [],
  };
}

/** Returns all node IDs of a configuration in ascending order, including learners and outgoing voters. */
export function idsOf(state: ConfState): NodeId[] {
  const ids = [...state.voters, ...state.votersOutgoing, ...state.learners, ...state.learnersNext];
  return [...new Set(ids)].sort((a, b) => a - b);
}

export const roleOf = (state: ConfState, id: NodeId): MemberRole | undefined => {
  if (state.voters.includes(id) || state.votersOutgoing.includes(id)) return 'voter';
  return state.learners.includes(id) ? 'learner' : undefined;
};

/**
 * Returns the highest command version that all members support. Returns 0 if there are no members or if any member's
 * version is unknown.
 */
export const commonHostVersion = (members: readonly (Member | undefined)[]): number =>
  members.length === 0 ? 0 : Math.min(...members.map((member) => member?.hostVersion ?? 0));

/** An immutable membership record. */
export class Members {
  static readonly NONE = new Members({ ...INITIAL_LINEAGE, members: [] });
  readonly generation: number;
  readonly predecessors: readonly string[];
  readonly #byId: ReadonlyMap<NodeId, Member>;

  private constructor({ generation, predecessors, members }: MembershipRecord) {
    this.generation = generation;
    this.predecessors = predecessors;
    this.#byId = new Map(members.map((member) => [member.nodeId, member]));
  }

  static decode(bytes: Uint8Array): Members {
    return new Members(decode(bytes));
  }

  encode(): Uint8Array {
    return encode(this.all(), this);
  }

  /** Returns the members in ascending order of ID. */
  all(): readonly Member[] {
    return [...this.#byId.values()].sort((a, b) => a.nodeId - b.nodeId);
  }

  get(id: NodeId): Member | undefined {
    return this.#byId.get(id);
  }

  named(name: string): Member | undefined {
    for (const member of this.#byId.values()) if (member.name === name) return member;
    return undefined;
  }

  /** Returns the record after a change. `context` adds or replaces members; members absent from `state` are dropped. */
  changed(context: Uint8Array, state: ConfState): Members {
    const ids = new Set(idsOf(state));
    const record = decode(context);
    const unchanged = this.all().filter((member) => !record.members.some(({ nodeId }) => nodeId === member.nodeId));
    const members = [...unchanged, ...record.members].filter(({ nodeId }) => ids.has(nodeId));
    const { generation, predecessors } = record.generation > this.generation ? record : this;
    return new Members({ generation, predecessors, members });
  }
}
