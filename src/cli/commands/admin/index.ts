/** `zkraft admin`: the commands that administer a network. */

import { parentCommand } from '../../framework/command.ts';
import { audit } from './audit.ts';
import { backup } from './backup.ts';
import { certs } from './certs.ts';
import { encryption } from './encryption.ts';
import { keys } from './keys.ts';
import { migrate } from './migrate.ts';
import { owners } from './owners.ts';
import { pools } from './pools.ts';
import { raft } from './raft.ts';
import { restore } from './restore.ts';
import { tasks } from './tasks.ts';
import { usage } from './usage.ts';
import { workers } from './workers.ts';

export const admin = parentCommand(
  'admin',
  'Administer keys, owners, workers, coordinators and backups',
  [keys, owners, workers, pools, usage, tasks, audit, raft, migrate, encryption, certs, backup, restore],
  ['$0 admin keys create --owner acme', 'Create an API key'],
);
