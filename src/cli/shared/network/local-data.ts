/** What `zkraft dev` and `zkraft cluster up` tell the user about the location of their database. */
import { realpathSync } from 'node:fs';

export const ROOT_DATABASE_NOTE =
  'A PostgreSQL server does not run as root. Under root, its files are therefore in /var/lib/zkraft, and a copy of the ' +
  "network's directory lacks the database. Use zkraft admin backup --to DIR to save it.";

/** Returns the lines of a banner that name `databaseDir`, if it is outside the network's directory. */
export const outsideDataNote = (dir: string, databaseDir: string | undefined): string[] =>
  databaseDir === undefined || databaseDir.startsWith(realpathSync(dir))
    ? []
    : [
        '',
        `The database's files are in ${databaseDir}, outside that directory. Save them with zkraft admin backup --to DIR.`,
      ];
