/** Reads and writes the encrypted pages of a tree. A change inserts new page rows and never modifies existing rows. */
import { ZkraftError } from '../../common/index.ts';
import type { PageId, PageReader } from '../../prover/index.ts';
import type { Run } from '../database.ts';
import type { DataKey } from '../encryption.ts';

/** Maximum pages per statement (about 512 KiB). The limit also bounds how long encryption blocks the event loop. */
const STATEMENT_PAGES_MAX = 128;

/**
 * Finds each page with one index probe. The statement returns no rows if the version is no longer retained, because
 * cleanup may already have removed some pages of that version.
 */
const SELECT_PAGES = `
SELECT wanted.id, p.version, p.content FROM unnest($3::int[]) AS wanted (id)
LEFT JOIN LATERAL (
  SELECT version, content FROM tree_pages WHERE tree_id = $1 AND page_id = wanted.id AND version <= $2
  ORDER BY version DESC LIMIT 1
) p ON true
WHERE (SELECT deleted_at IS NULL AND oldest_version <= $2 FROM trees WHERE id = $1)`;

const INSERT_PAGES = `
INSERT INTO tree_pages (tree_id, version, page_id, content)
SELECT $1, $2, id, substring($6::bytea FROM start FOR length)
FROM unnest($3::int[], $4::int[], $5::int[]) AS page (id, start, length)`;

/**
 * Converts records to three statement parameters: one-based offsets, lengths and the concatenated bytes. The driver
 * sends a single buffer in binary, whereas it would send an array of buffers as hexadecimal text.
 */
export function binaryParameters(records: readonly Uint8Array[]): [number[], number[], Buffer] {
  const lengths = records.map((record) => record.length);
  let end = 1;
  const starts = lengths.map((length) => {
    end += length;
    return end - length;
  });
  return [starts, lengths, Buffer.concat(records)];
}

export const versionRemoved = (version: number): ZkraftError =>
  new ZkraftError(
    'tree_version_not_found',
    `version ${version} of the tree was removed during the request; use a newer version`,
    { field: 'version' },
  );

/** The pages of one tree version, for the duration of one operation. */
export class VersionPages {
  readonly #run: Run;
  readonly #key: DataKey;
  readonly #treeId: string;
  readonly #version: number;
  readonly #readIds = new Set<PageId>();

  constructor(run: Run, key: DataKey, tree: { readonly id: string; readonly version: number }) {
    this.#run = run;
    this.#key = key;
    this.#treeId = tree.id;
    this.#version = tree.version;
  }

  readonly read: PageReader = async (ids) => {
    const pages = new Map<PageId, Uint8Array>();
    for (let at = 0; at < ids.length; at += STATEMENT_PAGES_MAX) {
      const rows = await this.#run(SELECT_PAGES, [
        this.#treeId,
        this.#version,
        ids.slice(at, at + STATEMENT_PAGES_MAX),
      ]);
      if (rows.length === 0) throw versionRemoved(this.#version);
      for (const { id, version, content } of rows) {
        if (content === null) {
          throw new ZkraftError('data_corrupt', 'a page of the tree is missing; restore the database from a backup');
        }
        pages.set(id, this.#key.decrypt(this.#identity(id, version), content));
        this.#readIds.add(id);
      }
    }
    return pages;
  };

  /** Stores the pages of the next version. Returns their stored size and the IDs of the pages that they replace. */
  async writeNext(pages: ReadonlyMap<PageId, Uint8Array>): Promise<{ bytes: number; replaced: PageId[] }> {
    const version = this.#version + 1;
    const ids = [...pages.keys()];
    let bytes = 0;
    let inserting: Promise<unknown> | undefined;
    for (let at = 0; at < ids.length; at += STATEMENT_PAGES_MAX) {
      // Encrypt this group while PostgreSQL inserts the previous group.
      const group = ids.slice(at, at + STATEMENT_PAGES_MAX);
      const parameters = binaryParameters(
        group.map((id) => this.#key.encrypt(this.#identity(id, version), pages.get(id) as Uint8Array)),
      );
      bytes += parameters[2].length;
      await inserting;
      inserting = this.#run(INSERT_PAGES, [this.#treeId, version, group, ...parameters]);
    }
    await inserting;
    return { bytes, replaced: ids.filter((id) => this.#readIds.has(id)) };
  }

  #identity(id: PageId, version: number | string): string {
    return `tree_pages/${this.#treeId}/${id}/${version}`;
  }
}
