/** The subset of `inputs` that uses no Node.js API and no package. */

export * from './consent.ts';
export * from './leaf-checks.ts';
export * from './ranges.ts';
export * from './root-builder.ts';
export * from './sorted-entries.ts';
export * from './sym-file.ts';
export * from './wording.ts';
