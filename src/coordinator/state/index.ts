/** The coordinators' deterministic replicated state machine. */
export * from './apply.ts';
export * from './commands.ts';
export { INVITATIONS_MAX, isForgettable, isObsolete, JOINED_WORKERS_MAX, joinRejection } from './joining.ts';
export * from './model.ts';
export * from './snapshot.ts';
export {
  DOUBTS_MAX,
  FIRST_PAUSE_MS,
  isPaused,
  isRecent,
  maySee,
  pauseMs,
  STANDINGS_MAX,
  standingOf,
  TRUST_MAX,
  unprovedOf,
} from './trust.ts';
export * from './versions.ts';
