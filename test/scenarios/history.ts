/**
 * Records what the gateways tell each client, and checks that no acknowledged result changes or disappears.
 *
 * Everything that a client can observe is a subject that only moves forward: from missing, to open, to final. A final
 * subject has fields that never change. Requests can overlap, so an observation contradicts another only if its request
 * was sent after the other's response had arrived. All clients run in one process and share its monotonic clock.
 */
import { sha256Hex } from '../../src/common/index.ts';

const STATES = ['missing', 'open', 'final'] as const;

export interface Fact {
  /** The API path below /api/v1 if the subject has one, such as `tasks/ID`; otherwise a description. */
  readonly subject: string;
  readonly state: (typeof STATES)[number];
  /** The fields of a final subject that the response contained. */
  readonly fields?: Readonly<Record<string, string>>;
}

export interface Observation extends Fact {
  /** The client, and the gateway that responded. */
  readonly observer: string;
  readonly sentMs: number;
  readonly receivedMs: number;
}

/** Yields one message for each subject that went backwards, and for each field that had two values. */
export function* checkHistory(observations: Iterable<Observation>): Generator<string> {
  const bySubject = new Map<string, Observation[]>();
  for (const observation of observations) {
    bySubject.set(observation.subject, [...(bySubject.get(observation.subject) ?? []), observation]);
  }
  const at = (ms: number): string => `at ${(ms / 1_000).toFixed(1)} s`;
  for (const [subject, all] of bySubject) {
    all.sort((a, b) => a.receivedMs - b.receivedMs);
    for (const later of all) {
      const rank = STATES.indexOf(later.state);
      const earlier = all.find(({ state, receivedMs }) => STATES.indexOf(state) > rank && receivedMs < later.sentMs);
      if (earlier === undefined) continue;
      yield `${subject} was ${earlier.state} for ${earlier.observer} ${at(earlier.receivedMs)}, but ${later.state} for ${later.observer} ${at(later.sentMs)}`;
      break;
    }
    for (const name of new Set(all.flatMap(({ fields = {} }) => Object.keys(fields)))) {
      const [first, ...others] = all.filter(({ fields }) => fields?.[name] !== undefined);
      const other = others.find(({ fields }) => fields?.[name] !== first?.fields?.[name]);
      if (first === undefined || other === undefined) continue;
      const seen = ({ fields, observer, receivedMs }: Observation) =>
        `${fields?.[name]} for ${observer} ${at(receivedMs)}`;
      yield `${name} of ${subject} was ${seen(first)}, but ${seen(other)}`;
    }
  }
}

type Json = Readonly<Record<string, unknown>>;

const FINAL_STATUSES: readonly unknown[] = ['completed', 'failed', 'cancelled'];
const RESULT_FIELDS = ['status', 'proof', 'public_signals', 'code', 'error', 'circuit_version'];
const TASK_FIELDS = [...RESULT_FIELDS, 'attempt', 'completed_at'];
/** Longer values, such as proofs, are recorded as a digest. */
const VALUE_CHARS_MAX = 80;

/** An absent field is recorded too, because a proof must not disappear from a completed task. */
function finalFact(subject: string, body: Json, names: readonly string[]): Fact {
  const shorten = (text: string) => (text.length > VALUE_CHARS_MAX ? `sha256:${sha256Hex(text).slice(0, 16)}` : text);
  const fields = names.map((name) => [name, shorten(JSON.stringify(body[name]) ?? 'absent')]);
  return { subject, state: 'final', fields: Object.fromEntries(fields) };
}

/** Returns what a response or an event says about its task. */
export function taskFact(task: Json, names: readonly string[] = ['status']): Fact {
  const subject = `tasks/${task.task_id}`;
  return FINAL_STATUSES.includes(task.status) ? finalFact(subject, task, names) : { subject, state: 'open' };
}

/** Yields what a response says about tasks, cancellations and tree versions. `path` is relative to /api/v1. */
export function* factsOf(method: string, path: string, body: Json): Generator<Fact> {
  const [collection, id, action, number] = path.split('/');
  const version = (n: unknown): string => `trees/${body.tree_id ?? id}/versions/${n}`;
  const cancellation = `the cancellation of task ${id}`;
  if (body.success === false) {
    if (body.code === 'task_not_found') yield { subject: `tasks/${id}`, state: 'missing' };
    if (body.code === 'task_ended') yield taskFact({ ...body, task_id: id });
    if (body.code === 'tree_not_found' || body.code === 'tree_version_not_found')
      yield { subject: version(number ?? 0), state: 'missing' };
  } else if (collection === 'trees' && body.root !== undefined) {
    yield finalFact(version(body.version), body, ['root', 'size']);
    if (method === 'GET' && action === undefined)
      yield { subject: version(Number(body.version) + 1), state: 'missing' };
  } else if (collection === 'tasks' && action === 'results') {
    for (const result of body.results as Json[]) {
      yield taskFact(result, RESULT_FIELDS);
      yield finalFact(`result ${result.position} of batch ${id}`, result, ['task_id']);
    }
  } else if (collection === 'tasks' && method === 'POST') {
    yield taskFact(body);
    if (action === 'cancel') yield { subject: cancellation, state: 'final' };
  } else if (collection === 'tasks' && body.status !== undefined) {
    yield taskFact(body, TASK_FIELDS);
    yield { subject: cancellation, state: body.cancel_requested_at === undefined ? 'missing' : 'final' };
  }
}

/**
 * The observations of all clients. Equal observations are merged into one with the earliest response and the latest
 * request, which are all that `checkHistory` needs. Memory therefore grows with the subjects and not with the reads.
 */
export class History {
  readonly #observations = new Map<string, Observation>();
  readonly #paths = new Map<string, Set<string>>();
  #responses = 0;

  get observations(): Iterable<Observation> {
    return this.#observations.values();
  }

  /** Number of HTTP responses that were examined. */
  get responses(): number {
    return this.#responses;
  }

  /** Returns the API paths of the tasks and tree versions that were acknowledged to a client, oldest first. */
  pathsOf(client: string): string[] {
    return [...(this.#paths.get(client) ?? [])];
  }

  record(fact: Fact, observer: string, sentMs: number, receivedMs = performance.now()): void {
    const key = JSON.stringify([fact.subject, fact.state, fact.fields, observer]);
    const known = this.#observations.get(key);
    this.#observations.set(key, {
      ...fact,
      observer,
      sentMs: Math.max(sentMs, known?.sentMs ?? sentMs),
      receivedMs: Math.min(receivedMs, known?.receivedMs ?? receivedMs),
    });
  }

  /** Sends a request like `fetch`, and records its response even if the caller discards it. */
  async fetch(client: string, url: URL, init: RequestInit = {}): Promise<Response> {
    const sentMs = performance.now();
    const response = await fetch(url, init);
    if (!response.headers.get('content-type')?.startsWith('application/json')) return response;
    const text = await response.text();
    this.#responses += 1;
    const paths = this.#paths.get(client) ?? new Set();
    this.#paths.set(client, paths);
    for (const fact of factsOf(init.method ?? 'GET', url.pathname.replace('/api/v1/', ''), JSON.parse(text))) {
      this.record(fact, `${client} via ${url.host}`, sentMs);
      if (fact.state !== 'missing' && /^(tasks|trees)\//.test(fact.subject)) paths.add(fact.subject);
    }
    return new Response(text, response);
  }
}
