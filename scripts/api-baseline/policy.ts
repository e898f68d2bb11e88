/** Decides whether a version may follow a baseline in spite of its breaking changes. See CONTRIBUTING.md. */
import lt from 'semver/functions/lt.js';
import major from 'semver/functions/major.js';
import type { Break } from './shapes.ts';

const HEADING = 'Breaking changes';

export interface Release {
  readonly version: string;
  /** The version's changelog entries about breaking changes. */
  readonly entries: readonly string[];
}

export type Breaks = Readonly<Record<'http' | 'exports' | 'stored' | 'proto', readonly Break[]>>;

/** Reads the list items under a version's heading "Breaking changes". */
export function releaseOf(version: string, changelog: string): Release {
  const section = (text: string, level: string, title: string): string =>
    text.split(`\n${level} `).find((part) => part.split('\n', 1)[0] === title) ?? '';
  const [, ...items] = section(section(changelog, '##', version), '###', HEADING).split('\n- ');
  return { version, entries: items.map((item) => item.replaceAll(/\s+/g, ' ').trim()) };
}

/** Lists the shortest path to each changed name, because a type can be reached by hundreds of paths. */
export function summarize(breaks: readonly Break[]): string {
  const longestFirst = breaks.toSorted((a, b) => b.text.length - a.text.length);
  const lines = new Map(longestFirst.map(({ name, text }) => [name ?? text, name ? `\`${name}\`: ${text}` : text]));
  return [...lines.values()].sort().join('\n');
}

/** Returns why `next` may not follow the baseline of `recorded`, with the remedy, or undefined if it may. */
export function refusal(recorded: Release, next: Release, breaks: Breaks): string | undefined {
  if (lt(next.version, recorded.version))
    return `The baseline is that of ${recorded.version}, which is later than ${next.version}: raise the version.`;
  const frozen = [...breaks.stored, ...breaks.proto];
  if (frozen.length > 0)
    return `${summarize(frozen)}\nNo release may break stored data or a protocol: undo these changes, and see test/compatibility/README.md.`;
  const api = [...breaks.http, ...breaks.exports];
  if (api.length === 0) return undefined;
  // A pre-release such as 1.1.0-rc.1 is bound by the promises of 1.0.0.
  if (major(next.version) === major(recorded.version) && !/^\d+\.0\.0-/.test(next.version))
    return `${summarize(api)}\nThese changes break users of ${recorded.version}: undo them, or make them in a pre-release of a major version (X.0.0-rc.N).`;
  // An entry of an earlier recording describes another change, even if that had the same name.
  const entries = next.entries.filter((entry) => !recorded.entries.includes(entry));
  const unlisted = api.filter(({ name }) => !entries.some((entry) => entry.includes(`\`${name}\``)));
  if (unlisted.length === 0) return undefined;
  return `${summarize(unlisted)}\nUndo these changes, or describe them in new list items under "## ${next.version}", "### ${HEADING}" in CHANGELOG.md. Write each name in backticks, as above.`;
}
