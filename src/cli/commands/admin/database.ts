/** Shared flags and setup for the commands that use the database directly. */
import type { Argv } from 'yargs';
import type { Store } from '../../../store/index.ts';
import { JSON_OPTION, settingsFlags } from '../../framework/options.ts';
import type { Terminal } from '../../framework/terminal.ts';
import { dirFlag, type NetworkArgs, withDatabaseSettings } from '../../shared/network/network.ts';

/** Adds `--dir`, `--json` and the flags of the settings in `sections`. */
export const databaseFlags = <T>(yargs: Argv<T>, sections: readonly string[] = ['database']) =>
  dirFlag(settingsFlags(yargs, sections)).option('json', JSON_OPTION);

/** Runs `body` with the store that the user's settings select, or else with the store of the local network. */
export const withStore = <T>(argv: NetworkArgs, terminal: Terminal, body: (store: Store) => Promise<T>): Promise<T> =>
  withDatabaseSettings(argv, terminal, async (config) => {
    const { openConfiguredStore } = await import('../../../launch/database.ts');
    const store = await openConfiguredStore(config);
    try {
      return await body(store);
    } finally {
      await store.close();
    }
  });
