/**
 * Validates the settings of a command for `--print-config`. The checks are those of start-up, except for the ones that
 * need a port, a directory or the database.
 */
import type { Config } from '../config/index.ts';
import { noMasterKey, parseDatabaseOptions } from '../store/index.ts';
import { checkCoordinatorSettings } from './coordinator.ts';
import { databaseOptions } from './database.ts';
import { masterKeysOf } from './encryption.ts';
import { checkGatewaySettings } from './gateway.ts';
import { devClusterConfig } from './tls.ts';
import { checkWorkerSettings } from './worker.ts';

export type ServiceCommand = 'gateway' | 'coordinator' | 'worker' | 'dev';

/** Throws the error with which `zkraft COMMAND` would reject the settings. */
export function checkSettings(command: ServiceCommand, config: Config): void {
  if (command === 'dev') {
    checkCoordinatorSettings(devClusterConfig(config), { dir: '', raftPort: 0 });
    checkWorkerSettings(devClusterConfig(config));
  } else if (command !== 'worker') {
    parseDatabaseOptions(databaseOptions(config));
    if (masterKeysOf(config).length === 0 && command === 'gateway') throw noMasterKey();
  }
  if (command === 'coordinator') checkCoordinatorSettings(config);
  if (command === 'gateway' || command === 'dev') checkGatewaySettings(config);
  if (command === 'worker') checkWorkerSettings(config);
}
