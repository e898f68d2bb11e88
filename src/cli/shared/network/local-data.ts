/** What `zkraft dev` and `zkraft cluster up` tell the user about their files. */

import { realpathSync } from 'node:fs';
import { shellPath } from '../../../common/index.ts';
import { apiKeyFile } from '../../../dev/local-network.ts';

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

/** Returns the lines of a banner that give the user the network's API key, if it needs one. */
export const ownKeyNote = (dir: string, network: { gatewayUrl: string; apiKey: string | undefined }): string[] =>
  network.apiKey === undefined
    ? []
    : [
        'This network cannot tell which user connects, so it needs this API key, which has every scope. The zkraft commands find it.',
        '',
        // A browser does not send the fragment to the server.
        `  console        ${network.gatewayUrl}/#key=${network.apiKey}`,
        `  your programs  export ZKRAFT_API_KEY=$(cat ${shellPath(apiKeyFile(dir))})`,
        '',
      ];
