/** The projection, which writes committed changes of the replicated state to PostgreSQL. */

export * from './ownership.ts';
