/** Finds the entries that several sections of a page have in common, so that the page can print them once. */
import { groupBy, link } from './page.ts';

/** The description of one input of an operation, option of a command or field of a type. */
export interface Entry {
  readonly name: string;
  /** Two entries are the same if their names and texts differ only in white space. */
  readonly text: string;
}

/** A link costs the reader a step, so entries stay in place unless moving them saves this many words. */
const SAVED_WORDS_MIN = 40;

const HEADING_NAMES_MAX = 3;

const wordsOf = ({ name, text }: Entry): string[] => `${name} ${text}`.split(/\s+/).filter(Boolean);
const keyOf = (entry: Entry): string => wordsOf(entry).join(' ');

function headingOf(noun: string, entries: readonly Entry[]): string {
  const names = entries.slice(0, HEADING_NAMES_MAX).map(({ name }) => name);
  const rest = entries.length > names.length ? ` and ${entries.length - names.length} more` : '';
  return `${noun}${entries.length > 1 ? 's' : ''} ${names.join(', ')}${rest}`;
}

/** The shared entries of a page. Entries that occur in exactly the same sections form a group, which has one heading. */
export class SharedEntries<T extends Entry> {
  /** The entries of each group, by its heading. */
  readonly #groups = new Map<string, readonly T[]>();

  /** `noun` starts each heading, as in "Option --url". `sections` has the entries of each section of the page. */
  constructor(noun: string, sections: readonly (readonly T[])[]) {
    const uses = sections.flatMap((entries, section) => entries.map((entry) => ({ entry, section })));
    const distinct = [...groupBy(uses, ({ entry }) => keyOf(entry)).values()].map((same) => ({
      entry: same[0].entry,
      users: [...new Set(same.map(({ section }) => section))],
    }));
    for (const group of groupBy(distinct, ({ users }) => users.join()).values()) {
      const words = group.flatMap(({ entry }) => wordsOf(entry));
      const savedWords = words.length * (group[0].users.length - 1);
      if (savedWords < SAVED_WORDS_MIN) continue;
      const entries = group.map(({ entry }) => entry);
      this.#groups.set(this.#unused(headingOf(noun, entries)), entries);
    }
  }

  has(entry: T): boolean {
    return this.links([entry]).length > 0;
  }

  /** Returns a link to each group that has one of `entries`. The text of the link names the group's entries. */
  links(entries: readonly T[]): string[] {
    const keys = new Set(entries.map(keyOf));
    const used = [...this.#groups].filter(([, group]) => group.some((entry) => keys.has(keyOf(entry))));
    return used.map(([title, group]) => link(title, group.map(({ name }) => `\`${name}\``).join(', ')));
  }

  /** Returns the section of each group, in alphabetical order. */
  sections(render: (entries: readonly T[]) => string[]): string[] {
    const sortKey = (title: string): string => title.slice(title.indexOf(' '));
    const sorted = [...this.#groups].sort(([a], [b]) => sortKey(a).localeCompare(sortKey(b), 'en'));
    return sorted.flatMap(([title, entries]) => [`### ${title}`, '', ...render(entries)]);
  }

  /** Returns `title`, with a suffix such as " (2)" if another group already has that title. */
  #unused(title: string): string {
    let candidate = title;
    for (let number = 2; this.#groups.has(candidate); number++) candidate = `${title} (${number})`;
    return candidate;
  }
}
