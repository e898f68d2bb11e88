/** The setting ZKRAFT_THREADS. */
import { THREADS_MAX, ZkraftError } from '../../common/core/index.ts';

/** Returns the option `threads` if the environment sets it. Throws `config_invalid`. */
export function threadSetting(): { threads?: number } {
  const { ZKRAFT_THREADS: threads } = process.env;
  if (!threads) return {};
  if (/^\d+$/.test(threads) && Number(threads) <= THREADS_MAX) return { threads: Number(threads) };
  const message = `ZKRAFT_THREADS is ${JSON.stringify(threads)}; it must be an integer from 0 to ${THREADS_MAX}`;
  throw new ZkraftError('config_invalid', message, { field: 'ZKRAFT_THREADS' });
}
