/** The settings table and the configuration loader. See README.md. */
export * from './load.ts';
export * from './table.ts';
