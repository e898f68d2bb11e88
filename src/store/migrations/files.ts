/** Reads this build's migrations from the directory `sql`. */
import { readdirSync, readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { sha256Hex, ZkraftError } from '../../common/index.ts';

export interface Migration {
  readonly version: number;
  /** File name without its suffix, such as `0001_initial_schema`. */
  readonly name: string;
  readonly up: string;
  readonly down: string;
  /** Lower-case hex SHA-256 of the up file, without `COMMENT_LINES`. */
  readonly checksum: string;
  /**
   * Schema version of the oldest zkraft build that can still use the database after this migration. The value
   * comes from the line `-- compatible from: N` in the up file, and defaults to `version`.
   */
  readonly compatibleFrom: number;
}

export const SQL_DIR = fileURLToPath(new URL('./sql/', import.meta.url));
/** The numbers up to 3 are taken, so that each schema version has one meaning. See origin.ts. */
const SECOND_VERSION = 4;
const COMPATIBLE = /^-- compatible from: (\d{1,4})$/m;
/** The checksums that databases store leave out these lines. */
const COMMENT_LINES = /^--(?! compatible from:).*\n/gm;
const UP_FILE = /^(\d{4}_[a-z0-9_]+)\.up\.sql$/;

/**
 * Reads the migration files in order. Throws `migration_failed` if there are no files, the numbering has a gap, a down
 * file is missing or a `compatible from` version is out of range.
 */
export function readMigrations(dir: string = SQL_DIR): readonly Migration[] {
  const invalid = (problem: string, remedy?: string) =>
    new ZkraftError('migration_failed', `invalid migration files in ${dir}: ${problem}`, { remedy });
  const files = readdirSync(dir).sort();
  const names = files.flatMap((file) => UP_FILE.exec(file)?.[1] ?? []);
  if (names.length === 0) throw invalid('there are none', 'reinstall or rebuild zkraft');
  return names.map((name, i) => {
    const version = i === 0 ? 1 : SECOND_VERSION + i - 1;
    if (Number.parseInt(name, 10) !== version) throw invalid(`${name} must have number ${version}`);
    if (!files.includes(`${name}.down.sql`)) throw invalid(`${name}.down.sql is missing`);
    const up = readFileSync(`${dir}/${name}.up.sql`, 'utf8');
    const compatibleFrom = Number(COMPATIBLE.exec(up)?.[1] ?? version);
    if (compatibleFrom < 1 || compatibleFrom > version) {
      throw invalid(`"compatible from" must be from 1 to ${version} for ${name}.up.sql`);
    }
    const down = readFileSync(`${dir}/${name}.down.sql`, 'utf8');
    return { version, name, up, down, checksum: sha256Hex(up.replaceAll(COMMENT_LINES, '')), compatibleFrom };
  });
}

/** Splits the text of a migration before each line `-- step: TITLE`, so that a slow migration can show its progress. */
export const stepsOf = (migration: string): { title: string | undefined; text: string }[] =>
  migration.split(/^(?=-- step: )/m).map((text) => ({ title: /^-- step: (.*)/.exec(text)?.[1], text }));
