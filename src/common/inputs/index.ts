/** Readers of users' files: rows, leaves, entries, signal names and compressed circuit files. */

export * from './addresses.ts';
export * from './core.ts';
export * from './items.ts';
export { numeralOf } from './json-layouts.ts';
export * from './leaf-text.ts';
export * from './packed-files.ts';
export * from './row-file.ts';
export * from './rows.ts';
export * from './text.ts';
export * from './text-file.ts';
export * from './tree-exports.ts';
