/** The fields that select a version of a tree: the current one, that of a tag, or one with a given number or root. */
import { useState } from 'react';
import type { Tree } from '../../client/index.ts';
import { Field, type FieldValue, Select } from '../forms.tsx';

/** At most one field is set. None selects the current version. */
export interface SelectedVersion {
  readonly version?: number | undefined;
  readonly root?: string | undefined;
  readonly tag?: string | undefined;
}

/** The name of the list, and the prefix of its values that denote a tag. */
const LIST = 'version_choice';
const TAG = 'tag ';

/** Reads the `VersionFields` of a submitted form. */
export function selectedVersion(field: FieldValue): SelectedVersion {
  const choice = field(LIST);
  if (choice?.startsWith(TAG)) return { tag: choice.slice(TAG.length) };
  return choice === 'number' ? { version: Number(field('version')) } : { root: field('root') };
}

export function VersionFields({ tree: { tags, version, sync_base: base } }: { tree: Tree }) {
  // The current version of an unfinished import has no paths, so start with the last complete one.
  const [choice, setChoice] = useState(base === undefined ? 'current' : 'number');
  const tagged = Object.entries(tags).map(([tag, number]) => [TAG + tag, `Tag ${tag} (v${number})`]);
  // A tag that is deleted meanwhile stays selected, so that the form fails instead of using another version.
  const deleted = choice.startsWith(TAG) && !Object.hasOwn(tags, choice.slice(TAG.length));
  return (
    <>
      <Select
        label="Version"
        name={LIST}
        value={choice}
        options={{
          current: base === undefined ? 'Current' : 'Current (unfinished)',
          ...Object.fromEntries(tagged),
          ...(deleted && { [choice]: `Tag ${choice.slice(TAG.length)} (deleted)` }),
          number: 'By number',
          root: 'By root',
        }}
        onChange={setChoice}
      />
      {choice === 'number' && (
        <Field label="Version number" name="version" type="number" min={0} max={version} required defaultValue={base} />
      )}
      {choice === 'root' && (
        <Field label="Root" name="root" required hint="Selects the newest retained version that has this root." />
      )}
    </>
  );
}
