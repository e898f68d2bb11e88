/**
 * Chooses the gateway to which a client sends its requests. docs/design/gateway.md explains the design.
 *
 * A client keeps one gateway until it fails, and then takes the next that answers a probe. A client with one URL has
 * no choice, and sends no probes.
 */
import { ZkraftError } from '../../common/core/index.ts';

/** Time after which a search probes the next gateway too, as in RFC 8305 (Happy Eyeballs). */
const STAGGER_MS = 500;
/** Interval of the checks of a gateway on which a request waits, and the head start of that gateway in each check. */
const PATIENCE_MS = 3_000;
/** Time for which waiting requests share the result of a check. */
const CHECK_REUSE_MS = 1_000;

/** Resolves to whether a gateway is healthy. Rejects with a `ZkraftError` if the gateway does not respond in time. */
type Probe = (gateway: URL, signal: AbortSignal) => Promise<boolean>;

export class GatewaySelector {
  /** The distinct base URLs, each with a final slash. */
  readonly urls: readonly URL[];
  readonly #probe: Probe;
  /** The gateways in order of preference. One that fails moves to the end. */
  #order: readonly URL[];
  #current: URL | undefined;
  #choosing: Promise<URL> | undefined;
  readonly #checks = new Map<URL, { readonly isReplaced: Promise<boolean>; untilMs: number }>();

  /** Throws `invalid_request` unless `url` is an HTTP(S) URL without credentials, or a list of such with one scheme. */
  constructor(url: string | readonly string[], probe: Probe) {
    this.urls = [...new Set([url].flat().map(normalizeUrl))].map((href) => new URL(href));
    const schemes = new Set(this.urls.map(({ protocol }) => protocol));
    if (schemes.size === 0) throw invalidUrl('url is an empty list', 'pass the URL of at least one gateway');
    if (schemes.size > 1) throw invalidUrl('url must not mix http:// and https://', 'use one of them for all gateways');
    this.#order = this.urls;
    this.#probe = probe;
  }

  /**
   * Returns the gateway to use, which is unhealthy only if none is healthy. With `mustProbe`, the gateway has just
   * responded. Rejects with `gateway_unavailable` if none responds.
   */
  choose(mustProbe: boolean): URL | Promise<URL> {
    if (this.urls.length === 1) return this.urls[0] as URL;
    if (this.#current !== undefined && !mustProbe) return this.#current;
    this.#choosing ??= this.#search(this.#current ?? (this.#order[0] as URL), STAGGER_MS)
      .then(({ gateway }) => {
        this.#current = gateway;
        return gateway;
      })
      .finally(() => {
        this.#choosing = undefined;
      });
    return this.#choosing;
  }

  /** Records that a gateway failed, so that later requests prefer every other one. */
  demote(gateway: URL): void {
    this.#order = [...this.#order.filter((other) => other !== gateway), gateway];
    if (this.#current === gateway) this.#current = undefined;
  }

  /**
   * Checks a gateway while a request waits for it, and calls `abandon` if it is silent or unhealthy while another one is
   * healthy. Returns a function that ends the checks.
   */
  watch(gateway: URL, abandon: () => void): () => void {
    if (this.urls.length === 1) return () => {};
    let isWaiting = true;
    const timer = setInterval(async () => {
      if ((await this.#isReplaced(gateway)) && isWaiting) abandon();
    }, PATIENCE_MS);
    return () => {
      isWaiting = false;
      clearInterval(timer);
    };
  }

  #isReplaced(gateway: URL): Promise<boolean> {
    const recent = this.#checks.get(gateway);
    if (recent !== undefined && performance.now() < recent.untilMs) return recent.isReplaced;
    const isReplaced = this.#search(gateway, PATIENCE_MS)
      .then((found) => found.isHealthy && found.gateway !== gateway)
      .catch(() => false)
      .finally(() => {
        check.untilMs = performance.now() + CHECK_REUSE_MS;
      });
    const check = { isReplaced, untilMs: Number.POSITIVE_INFINITY };
    this.#checks.set(gateway, check);
    return isReplaced;
  }

  /** Probes `first` and then the others, until one is healthy. Each probe starts when the previous one fails or is late. */
  async #search(first: URL, headStartMs: number): Promise<{ gateway: URL; isHealthy: boolean }> {
    const found = new AbortController();
    const probes: Promise<unknown>[] = [];
    const errors: ZkraftError[] = [];
    let healthy: URL | undefined;
    let responsive: URL | undefined;
    for (const gateway of new Set([first, ...this.#order])) {
      if (healthy !== undefined) break;
      const probe = this.#probe(gateway, found.signal).then(
        (isHealthy) => {
          responsive ??= gateway;
          if (!isHealthy) return;
          healthy ??= gateway;
          found.abort();
        },
        (error: ZkraftError) => errors.push(error),
      );
      probes.push(probe);
      await new Promise((resolve) => {
        const timer = setTimeout(resolve, gateway === first ? headStartMs : STAGGER_MS);
        void probe.then(() => resolve(clearTimeout(timer)));
      });
    }
    await Promise.all(probes);
    const gateway = healthy ?? responsive;
    if (gateway !== undefined) return { gateway, isHealthy: healthy !== undefined };
    const all = (part: 'problem' | 'remedy') => [...new Set(errors.flatMap((error) => error[part] ?? []))].join('; ');
    throw new ZkraftError('gateway_unavailable', `no gateway responds: ${all('problem')}`, {
      field: 'url',
      cause: errors.at(-1)?.cause,
      remedy: all('remedy'),
    });
  }
}

const invalidUrl = (problem: string, remedy?: string): ZkraftError =>
  new ZkraftError('invalid_request', problem, { field: 'url', remedy });

function normalizeUrl(text: string): string {
  if (/^[^?#]*,\s*https?:/.test(text)) throw invalidUrl('url contains several URLs', 'pass them as an array');
  let url: URL | undefined;
  try {
    url = new URL(text);
  } catch {
    // `url` stays undefined, and the check below throws.
  }
  if (url === undefined || (url.protocol !== 'http:' && url.protocol !== 'https:')) {
    const example = /^[\w.-]+(:\d+)?\/?$/.test(text) ? text : '127.0.0.1:8080';
    throw invalidUrl(`url must start with http:// or https://, as in http://${example}`);
  }
  if (url.username || url.password) throw invalidUrl('url must not contain credentials', 'pass the API key separately');
  return url.origin + url.pathname.replace(/\/?$/, '/');
}
