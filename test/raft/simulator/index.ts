/** Deterministic simulation of a Raft cluster. See README.md. */
export { COVERED, Coverage } from './coverage.ts';
export { PROFILES, type ProfileName } from './profile.ts';
export { simulate } from './run.ts';
export { type SearchResult, search } from './search.ts';
export { type Invariant, Violation } from './violation.ts';
