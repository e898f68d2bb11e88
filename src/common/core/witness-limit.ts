/** The limit on a witness that is sent to a network, which is the limit on any one input. */
import { ZkraftError } from './errors.ts';

/** The most wires that any network accepts. Their values must fit in one message to a worker. */
export const WITNESS_WIRES_MAX = 62_500;

/** The wires that a network accepts with the default of `server.body_limit_bytes`. */
const DEFAULT_WIRES_MAX = 32_768;

/** Returns the end of an error message, with the limit and the remedies. `wiresMax` is the network's limit, if known. */
export function witnessLimitText(wiresMax?: number): string {
  const limit = wiresMax === undefined ? `${DEFAULT_WIRES_MAX} wires by default` : `${wiresMax} wires`;
  const raise =
    wiresMax === WITNESS_WIRES_MAX ? '' : `, or up to ${WITNESS_WIRES_MAX} with a higher server.body_limit_bytes`;
  return `a witness may have at most ${limit}${raise}. For a larger circuit, register a circom 2 calculator with --wasm and submit inputs, or run zkraft prove --zkey FILE --wtns FILE --out DIR`;
}

export const witnessTooLarge = (wires: number, field: string, wiresMax?: number): ZkraftError =>
  new ZkraftError('wtns_invalid', `${field} has ${wires} wires; ${witnessLimitText(wiresMax)}`, { field });
