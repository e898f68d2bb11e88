/** Rules that relate settings to each other. Rules that need files, such as certificates, are in src/launch. */
import { ZkraftError } from '../common/index.ts';
import type { SettingKey, Settings } from './table.ts';

/** A validator process cannot start with less memory. */
const VALIDATION_BYTES_MIN = 2 ** 27;
/**
 * One tick of the Raft clock is a tenth of the heartbeat timeout, so a larger ratio would make the election timeout
 * shorter than one tick.
 */
const RAFT_TIMEOUT_RATIO_MAX = 10;

/** Throws `config_invalid`, naming the settings, if their values contradict each other. */
export function checkCombinations(config: {
  readonly settings: Settings;
  get(key: SettingKey): unknown;
  sourceOf(key: SettingKey): string;
}): void {
  const { settings } = config;
  const reject = (key: SettingKey, problem: string): never => {
    const message = `${key}: ${JSON.stringify(config.get(key))} (from ${config.sourceOf(key)}) ${problem}`;
    throw new ZkraftError('config_invalid', message, { field: key });
  };
  const election = 'coordinator.raft.election_timeout';
  if (settings['coordinator.raft.heartbeat_timeout'] > RAFT_TIMEOUT_RATIO_MAX * settings[election]) {
    reject(
      'coordinator.raft.heartbeat_timeout',
      `is more than ${RAFT_TIMEOUT_RATIO_MAX} times ${election} (${config.get(election)}); equal values are recommended`,
    );
  }
  const connectionsMax = settings['database.max_open_conns'];
  if (config.sourceOf('database.max_idle_conns') !== 'default' && settings['database.max_idle_conns'] > connectionsMax)
    reject('database.max_idle_conns', `must not exceed database.max_open_conns (${connectionsMax})`);
  if (settings['s3.endpoint'] !== '' && settings['s3.bucket'] === '')
    reject('s3.bucket', 'must name a bucket, because s3.endpoint is set');
  const validationBytes = settings['circuits.validation_memory_bytes_max'];
  if (validationBytes > 0 && validationBytes < VALIDATION_BYTES_MIN)
    reject('circuits.validation_memory_bytes_max', `must be 0 or at least ${VALIDATION_BYTES_MIN}`);
}
