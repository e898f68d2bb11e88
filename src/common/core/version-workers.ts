/** Describes the workers that have a circuit version, for the CLI and the console. */

interface VersionCounts {
  readonly workers_loaded: number | null;
  readonly preload?: { readonly workers_pending: number } | null;
}

/** Returns a text such as "3 loaded, 1 pending". */
export function workersLabel({ workers_loaded: loaded, preload }: VersionCounts): string {
  if (typeof loaded !== 'number') return 'unknown';
  return preload?.workers_pending ? `${loaded} loaded, ${preload.workers_pending} pending` : `${loaded} loaded`;
}
