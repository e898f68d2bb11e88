/** Scrapes /health and /metrics of one process. A failed request is reported in the result instead of being thrown. */

export interface Scrape {
  readonly url: string;
  /** Result of the /health request. `unavailable` means that no complete response could be read. */
  readonly health: 'ok' | 'unhealthy' | 'unavailable';
  /** JSON body of the /health response. Empty if the request failed or the body is not a JSON object. */
  readonly body: Fields;
  /** Parsed /metrics response, or undefined if the request failed. */
  readonly metrics: Metrics | undefined;
  /** Start time of the scrape, from `performance.now()`. */
  readonly atMs: number;
}

export type Fields = Readonly<Record<string, unknown>>;

const RESPONSE_TIMEOUT_MS = 3_000;
const BODY_BYTES_MAX = 8 * 1024 * 1024;

export async function scrapeProcess(
  url: string,
  metricsPath: string,
  signal: AbortSignal,
  metricsToken = '',
): Promise<Scrape> {
  const atMs = performance.now();
  const [health, metrics] = await Promise.all([
    get(`${url}/health`, signal),
    get(`${url}${metricsPath}`, signal, metricsToken),
  ]);
  return {
    url,
    health: health === undefined ? 'unavailable' : health.ok ? 'ok' : 'unhealthy',
    body: fieldsOf(health?.text),
    metrics: metrics?.ok === true ? parseMetrics(metrics.text) : undefined,
    atMs,
  };
}

async function get(
  url: string,
  signal: AbortSignal,
  token = '',
): Promise<{ readonly ok: boolean; readonly text: string } | undefined> {
  try {
    const response = await fetch(url, {
      headers: token === '' ? {} : { authorization: `Bearer ${token}` },
      signal: AbortSignal.any([signal, AbortSignal.timeout(RESPONSE_TIMEOUT_MS)]),
    });
    let text = '';
    const decoder = new TextDecoder();
    for await (const chunk of response.body ?? []) {
      text += decoder.decode(chunk as Uint8Array, { stream: true });
      if (text.length > BODY_BYTES_MAX) return undefined;
    }
    return { ok: response.ok, text };
  } catch {
    return undefined;
  }
}

function fieldsOf(text: string | undefined): Fields {
  try {
    return fields(JSON.parse(text ?? '{}'));
  } catch {
    // The body is not JSON, so the address probably belongs to another service.
    return {};
  }
}

export const fields = (value: unknown): Fields =>
  typeof value === 'object' && value !== null && !Array.isArray(value) ? (value as Fields) : {};

export interface Sample {
  readonly name: string;
  readonly labels: Readonly<Record<string, string>>;
  readonly value: number;
}

/** The metric samples from one scrape, indexed by name. */
class Metrics {
  readonly #samples: ReadonlyMap<string, readonly Sample[]>;

  constructor(samples: readonly Sample[]) {
    const byName = new Map<string, Sample[]>();
    for (const sample of samples) {
      const known = byName.get(sample.name);
      if (known === undefined) byName.set(sample.name, [sample]);
      else known.push(sample);
    }
    this.#samples = byName;
  }

  all(name: string): readonly Sample[] {
    return this.#samples.get(name) ?? [];
  }

  /** Sums the series that match all given labels. Returns undefined if none matches. */
  sum(name: string, labels: Readonly<Record<string, string>> = {}): number | undefined {
    const wanted = Object.entries(labels);
    const found = this.all(name).filter((sample) => wanted.every(([key, value]) => sample.labels[key] === value));
    return found.length === 0 ? undefined : found.reduce((sum, { value }) => sum + value, 0);
  }
}

const LINE = /^([A-Za-z_:][\w:]*)(?:\{(.*)\})? ([^ ]+)(?: -?\d+)?$/;
const LABEL = /([A-Za-z_]\w*)="((?:[^"\\]|\\.)*)"/g;

/** Parses the Prometheus text format, version 0.0.4. Comments and malformed lines are skipped. */
export function parseMetrics(text: string): Metrics {
  const samples: Sample[] = [];
  for (const line of text.split('\n')) {
    const match = line.startsWith('#') ? null : LINE.exec(line);
    if (match === null) continue;
    const [, name = '', labels = '', value = ''] = match;
    const entries = [...labels.matchAll(LABEL)].map(([, key = '', text = '']) => [key, unescaped(text)] as const);
    samples.push({ name, labels: Object.fromEntries(entries), value: numberOf(value) });
  }
  return new Metrics(samples);
}

const unescaped = (text: string): string =>
  text.replaceAll(/\\(.)/g, (_, char: string) => (char === 'n' ? '\n' : char));

const numberOf = (text: string): number => (/^[+-]?Inf$/.test(text) ? Number(`${text}inity`) : Number(text));
