/** The filter flags that `zkraft tasks ls` and `zkraft tasks export` share. */
import { METADATA_OPTION, metadataOf, parseTimeFlag, stringOption } from '../../framework/options.ts';

export const FILTER_OPTIONS = {
  since: stringOption('Only tasks submitted since a time (2026-03-01T14:00Z), a UTC date or an age (2h)'),
  until: stringOption('Only tasks submitted before a time, a UTC date or an age'),
  circuit: stringOption('Filter by circuit ID'),
  'circuit-version': stringOption('Filter by circuit version, or at least its first 4 digits'),
  tree: stringOption('Filter by tree; a deleted tree needs its ID'),
  metadata: { ...METADATA_OPTION, describe: 'Filter by KEY=VALUE of the metadata; may be repeated' },
} as const;

type FilterArgs = {
  readonly [Flag in keyof typeof FILTER_OPTIONS]?: (Flag extends 'metadata' ? readonly string[] : string) | undefined;
};

/** Returns the query parameters for the flags. */
export const filtersOf = (argv: FilterArgs) => ({
  created_after: argv.since === undefined ? undefined : parseTimeFlag(argv.since, 'since'),
  created_before: argv.until === undefined ? undefined : parseTimeFlag(argv.until, 'until'),
  circuit_id: argv.circuit,
  circuit_version: argv['circuit-version']?.toLowerCase(),
  tree_id: argv.tree,
  metadata: metadataOf(argv.metadata),
});
