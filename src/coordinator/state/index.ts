/** The coordinators' deterministic replicated state machine. */
export * from './apply.ts';
export * from './commands.ts';
export { ENDS_MAX, RECENT_DEATH_MS, recentDeaths, recentlyDead } from './ends.ts';
export {
  allowedSlots,
  INVITATIONS_MAX,
  invitationOf,
  isForgettable,
  isObsolete,
  JOINED_WORKERS_MAX,
  joinRejection,
} from './joining.ts';
export * from './model.ts';
export { offersByPool } from './pools.ts';
export * from './snapshot.ts';
export { STANDINGS_MAX, standingOf } from './standings.ts';
export * from './versions.ts';
