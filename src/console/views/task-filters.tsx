/** The filters of the Tasks page. The URL holds them, with its times in UTC, so that a link means the same to everyone. */
import { type SyntheticEvent, useEffect, useRef, useState } from 'react';
import type { Metadata, SubmissionsQuery } from '../../client/index.ts';
import { useAction, useCircuits, useTreeNames } from '../api.ts';
import { Button } from '../components.tsx';
import { shortId } from '../format.ts';
import { ErrorToast, Field, Select } from '../forms.tsx';
import { navigate, taskPath, useViewQuery } from '../location.ts';

export type TaskFilter = Omit<SubmissionsQuery, 'limit' | 'cursor'>;

/** Converts the page's query to that of the API. */
export function filterOf(query: URLSearchParams): TaskFilter {
  const given = (name: string): string | undefined => query.get(name) || undefined;
  const metadata = given('metadata');
  return {
    status: given('status') as TaskFilter['status'],
    metadata: metadata === undefined ? undefined : pairOf(metadata),
    circuit_id: given('circuit'),
    circuit_version: given('version'),
    tree_id: given('tree'),
    created_after: given('since'),
    created_before: given('until'),
  };
}

/** Returns whether any of the filters is set. */
export const isFiltered = (filter: TaskFilter): boolean => Object.values(filter).some((value) => value !== undefined);

function pairOf(text: string): Metadata {
  const [key = '', ...value] = text.split('=');
  return { [key]: value.join('=') };
}

/** Filters the list by KEY=VALUE, or opens the task whose ID starts with the text. */
export function Search() {
  const [query, change] = useViewQuery();
  const { run, dismiss, error } = useAction();
  const metadata = query.get('metadata') ?? '';
  function search(typed: string): void {
    const text = typed.trim().replace(/\s*=\s*/, '=');
    dismiss();
    if (text === '' || text.includes('=')) change({ metadata: text });
    else void run(async ({ client, signal }) => taskPath(await client.resolveTaskId(text, { signal })));
  }
  return (
    <div className="filters">
      <Field
        key={metadata}
        label="Search"
        type="search"
        size={28}
        placeholder="Task ID or KEY=VALUE"
        title="The start of a task ID, or KEY=VALUE of the metadata"
        defaultValue={metadata}
        onChange={({ target }) => target.value === '' && search('')}
        onKeyDown={({ key, currentTarget }) => key === 'Enter' && search(currentTarget.value)}
      />
      {error && <ErrorToast error={error} onClose={dismiss} />}
    </div>
  );
}

export function TaskFilters() {
  const [query, change] = useViewQuery();
  const circuits = useCircuits().data ?? [];
  const treeNames = useTreeNames('all');
  const { versions = [] } = circuits.find(({ circuit_id: circuitId }) => circuitId === query.get('circuit')) ?? {};

  /** Returns a list that also offers the URL's value, which may be that of a deleted circuit or tree. */
  function select(label: string, name: string, known: (readonly [string, string])[], cleared = {}) {
    const value = query.get(name) ?? '';
    const options = new Map([['', 'All'], ...known]);
    if (!options.has(value)) options.set(value, name === 'circuit' ? value : shortId(value));
    return (
      <Select
        {...{ label, value }}
        options={Object.fromEntries(options)}
        onChange={(chosen) => change({ [name]: chosen, ...cleared })}
      />
    );
  }

  return (
    <search className="task-filters" aria-label="Filters">
      {select(
        'Circuit',
        'circuit',
        circuits.map(({ circuit_id: id }) => [id, id]),
        { version: '' },
      )}
      {(query.has('circuit') || query.has('version')) &&
        select(
          'Version',
          'version',
          versions.map(({ circuit_version: id, is_default: isDefault }) => [
            id,
            `${shortId(id)}${isDefault ? ' (default)' : ''}`,
          ]),
        )}
      {select(
        'Tree',
        'tree',
        Object.entries(treeNames?.names ?? {}).map(([id, name]) => [id, name ?? shortId(id)]),
      )}
      <TimeField label="Submitted since" name="since" />
      <TimeField label="Submitted before" name="until" />
      {isFiltered(filterOf(query)) && <Button onClick={() => navigate('/tasks')}>Clear filters</Button>}
    </search>
  );
}

/** Returns the time of a field in UTC. It is empty while the field is incomplete, or its year is being typed. */
const timeOf = ({ value, validity }: HTMLInputElement): string =>
  value && validity.valid ? new Date(value).toISOString() : '';

/** Converts a timestamp to the value of a field, which is in the browser's time zone. */
function fieldValueOf(at: string): string {
  const date = new Date(at);
  const local = new Date(date.getTime() - date.getTimezoneOffset() * 60_000);
  return Number.isNaN(local.getTime()) ? '' : local.toISOString().slice(0, 16);
}

function TimeField({ label, name }: { label: string; name: string }) {
  const [query, change] = useViewQuery();
  const at = query.get(name) ?? '';
  const input = useRef<HTMLInputElement>(null);
  const [isIncomplete, setIncomplete] = useState(false);
  // The browser reports no change while the value is incomplete, so every key counts.
  const check = ({ currentTarget }: SyntheticEvent<HTMLInputElement>) => setIncomplete(!currentTarget.validity.valid);
  // Setting the value would erase an incomplete one, so do that only if the URL has changed for another reason.
  useEffect(() => {
    if (input.current && timeOf(input.current) !== at) input.current.value = fieldValueOf(at);
    if (at !== '') setIncomplete(false);
  }, [at]);
  return (
    <Field
      ref={input}
      label={label}
      type="datetime-local"
      min="2000-01-01T00:00"
      max="9998-12-31T23:59"
      title={`Date and time in ${new Intl.DateTimeFormat().resolvedOptions().timeZone}`}
      hint={
        isIncomplete && (
          <span className="error-text" role="status">
            Not applied. Enter both a date and a time.
          </span>
        )
      }
      onKeyUp={check}
      onBlur={check}
      onChange={(event) => {
        check(event);
        change({ [name]: timeOf(event.target) }, { replaces: true });
      }}
    />
  );
}
