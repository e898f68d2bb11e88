/**
 * Reads and writes the rows of `tree_pages`: the encrypted pages of a tree, and the unencrypted rows of its lookup index.
 * A change inserts new rows and never modifies existing rows. An empty row means that the page does not exist. Any other
 * row starts with a format byte, which covers the layout of the page or of the index.
 */
import { ZkraftError } from '../../common/index.ts';
import type { PageId, PageReader } from '../../prover/internal.ts';
import { checkFormat, type DataKey } from '../encryption.ts';
import { onlyRow, param, type Run, type Sql, sql } from '../sql.ts';

export const PAGE_FORMAT = 1;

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

/** A version of a tree, as parameters that a statement can use more than once. */
interface VersionParameters {
  readonly treeId: Sql;
  readonly version: Sql;
  /** Whether the transaction holds the tree's lock, so that no version can be removed. */
  readonly isLocked: boolean;
}

/** Builds a subquery that finds the row of a page at a version, with one index probe. */
export const newestRow = (pageId: Sql, { treeId, version }: VersionParameters): Sql => sql`(
  SELECT coalesce(origin, version) AS origin, content FROM tree_pages
  WHERE tree_id = ${treeId} AND page_id = ${pageId} AND version <= ${version} ORDER BY version DESC LIMIT 1)`;

/** Builds the condition that a version is retained. If it is not, cleanup may already have removed some of its pages. */
export const isRetained = ({ treeId, version, isLocked }: VersionParameters): Sql =>
  isLocked
    ? sql`true`
    : sql`(SELECT deleted_at IS NULL AND CASE
    WHEN t.version <= ${version} THEN true
    WHEN oldest_version <= ${version} THEN NOT (SELECT is_abandoned FROM tree_versions WHERE tree_id = t.id AND version = ${version})
    ELSE EXISTS (SELECT FROM tree_tags WHERE tree_id = t.id AND version = ${version}) END
  FROM trees t WHERE id = ${treeId})`;

/** Builds a query for the pages that may differ between two retained versions. */
const writtenBetween = ({ treeId, version }: VersionParameters, other: Sql) => sql<{ id: PageId }>`
SELECT DISTINCT unnest(pages) AS id FROM tree_versions WHERE tree_id = ${treeId}
  AND version > least(${version}::bigint, ${other}) AND version <= greatest(${version}::bigint, ${other})`;

type PageColumns = { id: PageId } & ({ origin: string; content: Buffer } | { origin: null; content: null });

const selectPages = (ids: readonly PageId[], at: VersionParameters) => sql<PageColumns>`
SELECT wanted.id, origin, content FROM unnest(${ids}::int[]) AS wanted (id)
LEFT JOIN LATERAL ${newestRow(sql`wanted.id`, at)} p ON true WHERE ${isRetained(at)}`;

export const versionRemoved = (version: number): ZkraftError =>
  new ZkraftError('tree_version_not_found', `version ${version} of the tree was removed during the request`, {
    field: 'version',
    remedy: 'use a newer version',
  });

/** The pages of one tree version, for the duration of one operation. Writes belong to the next version. */
export class VersionPages {
  /** The IDs and the total size of the rows that have been written. */
  readonly written = { ids: [] as PageId[], bytes: 0 };
  readonly at: VersionParameters;
  readonly #run: Run;
  readonly #key: DataKey;
  readonly #treeId: string;
  readonly #version: number;
  readonly #decrypted = new Map<PageId, Uint8Array>();

  constructor(run: Run, key: DataKey, tree: { readonly id: string; readonly version: number }, isLocked = false) {
    this.at = { treeId: param(tree.id), version: param(tree.version), isLocked };
    this.#run = run;
    this.#key = key;
    this.#treeId = tree.id;
    this.#version = tree.version;
  }

  /** Reads each page from the database only once. */
  readonly read: PageReader = async (ids) => {
    const missing = ids.filter((id) => !this.#decrypted.has(id));
    const pages = await this.readExisting(missing);
    if (missing.some((id) => !pages.has(id))) {
      throw new ZkraftError('data_corrupt', 'a page of the tree is missing', {
        remedy: 'restore the database from a backup',
      });
    }
    for (const [id, page] of pages) this.#decrypted.set(id, page);
    return new Map(ids.map((id) => [id, this.#decrypted.get(id) as Uint8Array]));
  };

  /** Reads pages without keeping them, for an operation that can visit more pages than it should hold in memory. */
  readonly readOnce: PageReader = (ids) =>
    new VersionPages(this.#run, this.#key, { id: this.#treeId, version: this.#version }, this.at.isLocked).read(ids);

  /** Reads those of the pages that this version has, without keeping them. */
  async readExisting(ids: readonly PageId[]): Promise<Map<PageId, Uint8Array>> {
    const pages = new Map<PageId, Uint8Array>();
    for (const slice of slicesOf(ids, STATEMENT_PAGES_MAX)) {
      for (const { id, origin, content } of await this.select(selectPages(slice, this.at))) {
        if (content?.length) pages.set(id, this.#key.decrypt(this.#identity(id, origin as string), contentOf(content)));
      }
    }
    return pages;
  }

  /** Reads unencrypted rows in one statement. A row that does not exist is returned as empty. */
  async readPlain(ids: readonly PageId[]): Promise<Map<PageId, Buffer>> {
    const rows = ids.length === 0 ? [] : await this.select(selectPages(ids, this.at));
    return new Map(rows.map(({ id, content }) => [id, contentOf(content ?? Buffer.alloc(0))]));
  }

  /** Runs a query that returns rows if and only if `isRetained` holds for this version. */
  async select<Row extends object>(query: Sql<Row>): Promise<Row[]> {
    const rows = await this.#run(query);
    if (rows.length === 0) throw versionRemoved(this.#version);
    return rows;
  }

  /** Lists the pages that may differ between this version and another retained one. */
  async writtenSince(version: number): Promise<PageId[]> {
    const query = sql<{ ids: PageId[] }>`SELECT ARRAY(${writtenBetween(this.at, param(version))}) AS ids`;
    return onlyRow(await this.#run(query)).ids;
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
    this.written.ids.push(...rows.keys());
    for (const row of rows.values()) this.written.bytes += storedLength(row);
    await this.#run(sql`
      INSERT INTO tree_pages (tree_id, version, page_id, content)
      SELECT ${this.#treeId}, ${this.#version + 1}, id, content FROM ${unnestRows(rows, PAGE_FORMAT)}`);
  }

  /**
   * Writes the pages of an earlier retained version again, where later versions have changed them. The contents do not
   * leave the database. `admit` first receives their size in bytes, and can reject.
   */
  async restore(version: number, admit: (bytes: number) => Promise<void>): Promise<void> {
    const present = this.at;
    const past = { ...present, version: param(version) };
    // List the pages that were written after the past version and exist at either version, with their past size.
    const changed = await this.#run(sql<{ ids: PageId[]; bytes: string }>`
      SELECT coalesce(array_agg(id), '{}') AS ids, coalesce(sum(octet_length(past.content)), 0) AS bytes
      FROM (${writtenBetween(present, past.version)}) written
      LEFT JOIN LATERAL ${newestRow(sql`written.id`, past)} past ON true
      WHERE octet_length(past.content) > 0
        OR (SELECT octet_length(content) > 0 FROM ${newestRow(sql`written.id`, present)} present)`);
    const { ids, bytes } = onlyRow(changed);
    await admit(Number(bytes));
    for (const slice of slicesOf(ids, STATEMENT_COPIES_MAX)) {
      await this.#run(sql`
        INSERT INTO tree_pages (tree_id, version, page_id, origin, content)
        SELECT ${present.treeId}, ${this.#version + 1}, wanted.id, origin, coalesce(content, '')
        FROM unnest(${slice}::int[]) AS wanted (id) LEFT JOIN LATERAL ${newestRow(sql`wanted.id`, past)} p ON true`);
      this.written.ids.push(...slice);
    }
    this.written.bytes += Number(bytes);
  }

  #identity(id: PageId, version: number | string): string {
    return `tree_pages/${this.#treeId}/${id}/${version}`;
  }
}

const storedLength = ({ length }: Uint8Array): number => length && 1 + length;

/** Builds a relation with the columns `id` and `content`. Each row that is not empty gets the `format` as its first byte. */
export function unnestRows(rows: ReadonlyMap<number, Uint8Array>, format: number): Sql {
  const formatByte = Buffer.of(format);
  // The driver sends a single buffer in binary, whereas it would send an array of buffers as hexadecimal text.
  const contents = Buffer.concat([...rows.values()].flatMap((row) => (row.length === 0 ? [] : [formatByte, row])));
  const lengths = [...rows.values()].map(storedLength);
  let end = 1;
  const starts = lengths.map((length) => {
    end += length;
    return end - length;
  });
  return sql`(
    SELECT id, substring(${contents}::bytea FROM start FOR length) AS content
    FROM unnest(${[...rows.keys()]}::int[], ${starts}::int[], ${lengths}::int[]) AS part (id, start, length)) AS parts`;
}

export function* slicesOf<T>(items: readonly T[], size: number): Generator<T[]> {
  for (let at = 0; at < items.length; at += size) yield items.slice(at, at + size);
}
