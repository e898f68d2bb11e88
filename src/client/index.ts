/** The client SDK, `zkraft/client`. It uses only standard web APIs, such as `fetch`. See README.md. */
export { type ErrorCode, formatCalldata, toCalldata, ZkraftError } from '../common/core.ts';
export { createClient } from './client.ts';
export type * from './types.ts';
