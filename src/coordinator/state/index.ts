/** The coordinators' deterministic replicated state machine. */
export * from './apply.ts';
export * from './commands.ts';
export * from './model.ts';
export * from './snapshot.ts';
export * from './versions.ts';
