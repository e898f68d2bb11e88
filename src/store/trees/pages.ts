/**
 * Reads and writes the rows of `tree_pages`: the encrypted pages of a tree, and the unencrypted rows of its lookup index.
 * A change inserts new rows and never modifies existing rows. An empty row means that the page does not exist. Any other
 * row starts with a format byte, which covers the layout of the page or of the index.
 */
import { ZkraftError } from '../../common/index.ts';
import type { PageId, PageReader } from '../../prover/internal.ts';
import type { Row, Run } from '../database.ts';
import { checkFormat, type DataKey } from '../encryption.ts';

export const PAGE_FORMAT = 1;
const FORMAT_BYTE = Buffer.of(PAGE_FORMAT);

export const checkPageFormat = (row: Buffer): void => checkFormat('a page of the tree', row, PAGE_FORMAT);

/** Returns a row's content without its format byte. Throws `data_corrupt` for an unknown format. */
function contentOf(row: Buffer): Buffer {
  checkPageFormat(row);
  return row.subarray(1);
}

/** Maximum pages per statement (about 512 KiB). The limit also bounds how long encryption blocks the event loop. */
const STATEMENT_PAGES_MAX = 128;
/** Maximum rows that one statement copies within the database, so that it stays far below the statement timeout. */
const STATEMENT_COPIES_MAX = 4_096;

/** A subquery that finds the row of a page of tree $1 at a version, with one index probe. */
export const newestRow = (id: string, version = '$2'): string => `(
  SELECT coalesce(origin, version) AS origin, content FROM tree_pages
  WHERE tree_id = $1 AND page_id = ${id} AND version <= ${version} ORDER BY version DESC LIMIT 1)`;
/** Whether version $2 of tree $1 is retained. If it is not, cleanup may already have removed some of its pages. */
export const IS_RETAINED = '(SELECT deleted_at IS NULL AND oldest_version <= $2 FROM trees WHERE id = $1)';

const SELECT_PAGES = `
SELECT wanted.id, origin, content FROM unnest($3::int[]) AS wanted (id)
LEFT JOIN LATERAL ${newestRow('wanted.id')} p ON true WHERE ${IS_RETAINED}`;
const INSERT_PAGES = `
INSERT INTO tree_pages (tree_id, version, page_id, content)
SELECT $1, $2, id, substring($6::bytea FROM start FOR length)
FROM unnest($3::int[], $4::int[], $5::int[]) AS page (id, start, length)`;
/** Lists the pages that were written after version $3 and exist at that version or at $2, with their size at $3. */
const SELECT_CHANGED = `
SELECT coalesce(array_agg(id), '{}') AS ids, coalesce(sum(octet_length(past.content)), 0) AS bytes
FROM (SELECT DISTINCT unnest(pages) AS id FROM tree_versions WHERE tree_id = $1 AND version > $3 AND version <= $2) written
LEFT JOIN LATERAL ${newestRow('written.id', '$3')} past ON true
WHERE octet_length(past.content) > 0 OR (SELECT octet_length(content) > 0 FROM ${newestRow('written.id')} present)`;
const COPY_PAGES = `
INSERT INTO tree_pages (tree_id, version, page_id, origin, content)
SELECT $1, $2, wanted.id, origin, coalesce(content, '') FROM unnest($4::int[]) AS wanted (id)
LEFT JOIN LATERAL ${newestRow('wanted.id', '$3')} p ON true`;

export const versionRemoved = (version: number): ZkraftError =>
  new ZkraftError('tree_version_not_found', `version ${version} of the tree was removed during the request`, {
    field: 'version',
    remedy: 'use a newer version',
  });

/** The pages of one tree version, for the duration of one operation. Writes belong to the next version. */
export class VersionPages {
  /** The IDs and the total size of the rows that have been written. */
  readonly written = { ids: [] as PageId[], bytes: 0 };
  readonly #run: Run;
  readonly #key: DataKey;
  readonly #treeId: string;
  readonly #version: number;
  readonly #decrypted = new Map<PageId, Uint8Array>();

  constructor(run: Run, key: DataKey, tree: { readonly id: string; readonly version: number }) {
    this.#run = run;
    this.#key = key;
    this.#treeId = tree.id;
    this.#version = tree.version;
  }

  /** Reads each page from the database only once. */
  readonly read: PageReader = async (ids) => {
    const missing = ids.filter((id) => !this.#decrypted.has(id));
    for (const slice of slicesOf(missing, STATEMENT_PAGES_MAX)) {
      for (const { id, origin, content } of await this.select(SELECT_PAGES, [slice])) {
        if (content === null) {
          throw new ZkraftError('data_corrupt', 'a page of the tree is missing', {
            remedy: 'restore the database from a backup',
          });
        }
        this.#decrypted.set(id, this.#key.decrypt(this.#identity(id, origin), contentOf(content)));
      }
    }
    return new Map(ids.map((id) => [id, this.#decrypted.get(id) as Uint8Array]));
  };

  /** Reads pages without keeping them, for an operation that can visit more pages than it should hold in memory. */
  readonly readOnce: PageReader = (ids) =>
    new VersionPages(this.#run, this.#key, { id: this.#treeId, version: this.#version }).read(ids);

  /** Reads unencrypted rows in one statement. A row that does not exist is returned as empty. */
  async readPlain(ids: readonly PageId[]): Promise<Map<PageId, Buffer>> {
    const rows = ids.length === 0 ? [] : await this.select(SELECT_PAGES, [ids]);
    return new Map(rows.map(({ id, content }) => [id, contentOf(content ?? Buffer.alloc(0))]));
  }

  /** Runs a query that takes the tree and the version as $1 and $2, and returns rows if and only if `IS_RETAINED` holds. */
  async select(statement: string, values: readonly unknown[]): Promise<Row[]> {
    const rows = await this.#run(statement, [this.#treeId, this.#version, ...values]);
    if (rows.length === 0) throw versionRemoved(this.#version);
    return rows;
  }

  /** Encrypts and writes pages. An empty page ends the page with its ID. */
  async write(pages: ReadonlyMap<PageId, Uint8Array>): Promise<void> {
    let inserting: Promise<void> | undefined;
    for (const slice of slicesOf([...pages], STATEMENT_PAGES_MAX)) {
      // Encrypt this slice while PostgreSQL inserts the previous slice.
      const rows = new Map(
        slice.map(([id, page]) => [
          id,
          page.length === 0 ? page : this.#key.encrypt(this.#identity(id, this.#version + 1), page),
        ]),
      );
      await inserting;
      inserting = this.writePlain(rows);
    }
    await inserting;
  }

  /** Writes rows without encrypting them, in one statement. */
  async writePlain(rows: ReadonlyMap<PageId, Uint8Array>): Promise<void> {
    if (rows.size === 0) return;
    // The driver sends a single buffer in binary, whereas it would send an array of buffers as hexadecimal text.
    const contents = Buffer.concat([...rows.values()].flatMap((row) => (row.length === 0 ? [] : [FORMAT_BYTE, row])));
    const ids = [...rows.keys()];
    const lengths = [...rows.values()].map(({ length }) => length && 1 + length);
    let end = 1;
    const starts = lengths.map((length) => {
      end += length;
      return end - length;
    });
    this.written.ids.push(...ids);
    this.written.bytes += contents.length;
    await this.#run(INSERT_PAGES, [this.#treeId, this.#version + 1, ids, starts, lengths, contents]);
  }

  /**
   * Writes the pages of an earlier retained version again, where later versions have changed them. The contents do not
   * leave the database. `admit` first receives their size in bytes, and can reject.
   */
  async restore(version: number, admit: (bytes: number) => Promise<void>): Promise<void> {
    const [{ ids, bytes }] = (await this.#run(SELECT_CHANGED, [this.#treeId, this.#version, version])) as [Row];
    await admit(Number(bytes));
    for (const slice of slicesOf<PageId>(ids, STATEMENT_COPIES_MAX)) {
      await this.#run(COPY_PAGES, [this.#treeId, this.#version + 1, version, slice]);
      this.written.ids.push(...slice);
    }
    this.written.bytes += Number(bytes);
  }

  #identity(id: PageId, version: number | string): string {
    return `tree_pages/${this.#treeId}/${id}/${version}`;
  }
}

function* slicesOf<T>(items: readonly T[], size: number): Generator<T[]> {
  for (let at = 0; at < items.length; at += size) yield items.slice(at, at + size);
}
