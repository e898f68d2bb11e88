/** `zkraft admin encryption`: manages the master keys that protect leaves and private inputs in the database. */
import type { Store } from '../../../store/index.ts';
import { defineCommand } from '../../framework/command.ts';
import { stringOption, usageError } from '../../framework/options.ts';
import { checkOut } from '../../framework/outputs.ts';
import { auditIdentity } from '../../framework/process-info.ts';
import { type Terminal, table } from '../../framework/terminal.ts';
import { databaseFlags, withStore } from './database.ts';

export const encryption = defineCommand(
  'encryption <action>',
  'Generate, check and rotate the master encryption key',
  (yargs) =>
    databaseFlags(yargs, ['database', 'encryption'])
      .positional('action', { choices: ['generate', 'status', 'rotate'] as const, demandOption: true })
      .option('out', stringOption('For generate: new file for the key [default: standard output]'))
      .example('$0 admin encryption generate --out encryption.key', 'Create a key file that only its owner can read')
      .example(
        'ZKRAFT_ENCRYPTION_KEY_FILE=encryption.key $0 admin encryption status',
        'Check that the file has every required key',
      )
      .example(
        'ZKRAFT_ENCRYPTION_KEY_FILE=encryption.key $0 admin encryption rotate',
        'Switch the database to the first key in the file. Every gateway and coordinator must already have that key',
      ),
  async (argv, { terminal, signal }) => {
    if (argv.action === 'generate') return generate(argv.out, terminal);
    if (argv.out !== undefined) {
      throw usageError('--out applies only to zkraft admin encryption generate', 'out');
    }
    return await withStore(argv, terminal, (store) =>
      argv.action === 'rotate' ? rotate(store, terminal, signal) : status(store, terminal),
    );
  },
);

async function generate(file: string | undefined, terminal: Terminal): Promise<number> {
  const { createKeyFile } = await import('../../../launch/encryption.ts');
  const { generateMasterKey, masterKeyId } = await import('../../../store/index.ts');
  const key = generateMasterKey();
  const id = masterKeyId(Buffer.from(key, 'hex'));
  if (file === undefined) {
    terminal.result({ success: true, key_id: id, key }, [key]);
    return 0;
  }
  await checkOut({ path: file }, terminal);
  await createKeyFile(file, key);
  terminal.result({ success: true, key_id: id, file }, [
    `Wrote the master key with ID ${id} to ${file}.`,
    'Keep a copy apart from your database backups. Without the key, stored trees and task inputs cannot be read.',
  ]);
  return 0;
}

/** Lists the master keys. Returns exit code 1 if the database uses a key that is not configured. */
async function status(store: Store, terminal: Terminal): Promise<number> {
  const keys = await store.encryption.status();
  const success = keys.every((key) => key.configured);
  const yesOrNo = (value: boolean) => (value ? 'yes' : 'no');
  terminal.result(
    { success, master_keys: keys.map(({ id, dataKeys, ...flags }) => ({ key_id: id, ...flags, data_keys: dataKeys })) },
    [
      ...table(
        ['MASTER KEY', 'CONFIGURED', 'ACTIVE', 'DATA KEYS'],
        keys.map((key) => [key.id, yesOrNo(key.configured), yesOrNo(key.active), key.dataKeys]),
      ),
      ...(keys.some((key) => key.active) ? [] : ['The database has no encrypted data yet.']),
      ...(success
        ? []
        : ['The database uses a key that is not configured; add it to encryption.key (ZKRAFT_ENCRYPTION_KEY_FILE).']),
    ],
  );
  return success ? 0 : 1;
}

async function rotate(store: Store, terminal: Terminal, signal: AbortSignal): Promise<number> {
  const rewrapped = await store.encryption.rotate(auditIdentity(), signal);
  const [first] = await store.encryption.status();
  terminal.result({ success: true, key_id: first?.id, rewrapped }, [
    `The database now requires only the master key with ID ${first?.id} (data keys rewrapped: ${rewrapped}).`,
    rewrapped === 0
      ? 'To switch to another key, put that key first in encryption.key and run this command again.'
      : 'You can remove the other keys from encryption.key. Keep copies of them for restoring earlier backups.',
  ]);
  return 0;
}
