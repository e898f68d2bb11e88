/** The client SDK for Node.js, `zkraft/client/node`: all of `zkraft/client`, and the functions that use files. */
import { NODE_FILES } from './circuit-files/disk.ts';
import { createClientWith } from './client.ts';
import type { Client, ClientOptions } from './types.ts';

export type { MemberColumns } from '../common/inputs/index.ts';
export { type ExportOptions, type ExportRequest, exportCircuit, readExport } from './circuit-files/disk.ts';
export { type FollowOptions, type FollowProgress, followTree } from './follow/follow.ts';
export type {
  ContractEvent,
  ContractSource,
  MappedChange,
  MappedEvent,
  MappedValue,
  Mapping,
  MappingTools,
  SemaphoreGroup,
} from './follow/mapping.ts';
export * from './index.ts';
export {
  type ItemsJobRequest,
  type JobOptions,
  type JobSummary,
  proveItems,
  proveRows,
  type RowsJobRequest,
} from './job/job.ts';
export type { JobCircuit } from './job/pass.ts';
export type { FailedRow, JobFailure, JobResult } from './job/resumable-directory.ts';
export { type RowSource, readItems } from './job/rows.ts';
export { readTemplate, rowRef, type Template } from './job/template.ts';

/** Creates a client that also accepts paths as circuit files, and uploads files of any size in bounded memory. */
export const createClient = (options: ClientOptions): Client => createClientWith(options, NODE_FILES);
