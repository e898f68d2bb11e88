/**
 * The versions that a job uses of its stored trees. The first run records the current version of a tree, or the version
 * of a tag, in the job's directory. Every batch of every run names that version, even if the tag has moved.
 */
import type { ZkraftError } from '../../common/core/index.ts';
import { checkSynced } from '../../common/inputs/index.ts';
import type { PathSelector, Tree, UsedTree } from '../api-types.ts';
import type { CallOptions, Client } from '../types.ts';
import type { JobDirectory } from './resumable-directory.ts';
import type { TreeUse } from './template.ts';

/** The fields of a request that select a version of a stored tree. */
export type TreeSelector = Pick<PathSelector, 'tree_id' | 'version' | 'root' | 'tree_tag'>;

/** Returns the name under which the job's directory records a version. */
const pinName = (treeId: string, tag: string | undefined): string => (tag === undefined ? treeId : `${treeId} ${tag}`);

export class TreePins {
  readonly #client: Client;
  readonly #current: ReadonlyMap<string, Tree>;
  readonly #pins = new Map<string, { readonly used: UsedTree; readonly tag: string | undefined }>();

  /** `current` has each tree under the ID or name that the request uses. */
  constructor(client: Client, current: ReadonlyMap<string, Tree>) {
    this.#client = client;
    this.#current = current;
  }

  /** The versions that the job chose, or found by a tag. */
  get used(): UsedTree[] {
    return [...this.#pins.values()].map(({ used }) => used);
  }

  /** Records the versions that `uses` need, unless an earlier run has. Rejects with `tree_version_not_found` for an unknown tag. */
  async record(job: JobDirectory, uses: ReadonlyMap<string, TreeUse>, call: CallOptions): Promise<void> {
    for (const [name, { isChosen, tags }] of uses) {
      const current = this.#current.get(name) as Tree;
      const { tree_id } = current;
      for (const tag of [...(isChosen ? [undefined] : []), ...tags]) {
        const key = pinName(tree_id, tag);
        if (job.pins[key] === undefined) {
          const tree = tag === undefined ? current : await this.#client.getTree(tree_id, { ...call, tag });
          checkSynced(tree);
          await job.pin({ [key]: JSON.stringify({ tree_id, version: tree.version, root: tree.root ?? undefined }) });
        }
        this.#pins.set(key, { used: JSON.parse(String(job.pins[key])), tag });
      }
    }
  }

  /** Replaces a tree's name with its ID, and a tag or a missing version with the job's version. */
  apply<At extends TreeSelector>(at: At): At {
    const { tree_id } = this.#current.get(at.tree_id) as Tree;
    if (at.version !== undefined || at.root !== undefined) return { ...at, tree_id };
    const version = this.#pins.get(pinName(tree_id, at.tree_tag))?.used.version;
    return Object.assign({}, at, { tree_id, version, tree_tag: undefined });
  }

  /** Returns a clause for each version that a new job would not use. */
  async describeChanges(call: CallOptions): Promise<string[]> {
    const changes: string[] = [];
    for (const { used, tag } of this.#pins.values()) {
      const tree = await this.#client
        .getTree(used.tree_id, { ...call, tag })
        .catch((error: ZkraftError) =>
          error.code === 'tree_not_found' || error.code === 'tree_version_not_found'
            ? undefined
            : Promise.reject(error),
        );
      const subject = `${tag === undefined ? '' : `tag ${tag} of `}tree ${tree?.name ?? used.tree_id}`;
      if (tree === undefined) changes.push(`${subject} was deleted`);
      // A later version with the same root, as after a rollback, has the same paths.
      else if (tree.root && used.root ? tree.root !== used.root : tree.version !== used.version) {
        const verb = tag === undefined ? 'changed' : 'moved';
        changes.push(`${subject} has ${verb} from version ${used.version} to ${tree.version}`);
      }
    }
    return changes;
  }
}
