/** Lets each interface word the remedies of an import, which name flags in a command and fields in a form. */

/** The options with which a remedy asks the user to repeat an import. */
export type Rerun =
  | { readonly mode: 'sync'; readonly positions?: 'keep-positions' | 'move-members' | undefined }
  | { readonly mode: 'merge' }
  | { readonly mode: 'start'; readonly start: number }
  | { readonly mode: 'consent' };

/** A clause without a full stop, and the shell command that it introduces, if any. */
export interface Advice {
  readonly text: string;
  readonly command?: string;
}

export interface Wording {
  /** Returns the user's name for an option, given its flag without the dashes. */
  readonly option: (flag: string) => string;
  /** The verb with which a remedy asks for an option: `pass` for a flag, or `choose` for a field of a form. */
  readonly pass: string;
  /** Returns the reference to a guide that ends a remedy, which is empty if the user cannot open it. */
  readonly cite: (guide: string) => string;
  /** Says how to repeat the import. Returns undefined if the interface lacks these options. */
  readonly rerun: (options: Rerun) => Advice | undefined;
}

export function rerunFlags(options: Rerun): string {
  if (options.mode === 'sync' && options.positions) return `--sync --${options.positions}`;
  return options.mode === 'start' ? `--start ${options.start}` : `--${options.mode}`;
}

const CONSENT = 'set restore_members and reuse_positions in the options';

export const FLAG_WORDING: Wording = {
  option: (flag) => `--${flag}`,
  pass: 'pass',
  cite: (guide) => ` (docs/guides/${guide})`,
  rerun: (options) => ({ text: options.mode === 'consent' ? CONSENT : `import it with ${rerunFlags(options)}` }),
};
