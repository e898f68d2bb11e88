/**
 * The two places from which a worker can load its script, and the reasons for which it cannot.
 *
 * Workers start from a `blob:` URL, as those of snarkjs do. That needs no request, no header and no help from a bundler.
 * Only a page whose content security policy forbids such workers uses the same script as a file.
 */
import { messageOf, ZkraftError } from '../../common/core/index.ts';

/** The build replaces this name with the text of prover-worker.js. */
declare const ZKRAFT_WORKER_SCRIPT: string;
declare const Worker: new (url: string) => { onerror(event: { preventDefault(): void }): void };
declare const location: { readonly origin: string };

interface PolicyViolation {
  readonly disposition: string;
  readonly effectiveDirective: string;
  readonly blockedURI: string;
  readonly originalPolicy: string;
}

export interface WorkerScript {
  readonly url: string;
  /** Returns the error for a worker that did not load. `thrown` is what `new Worker` threw, if it threw. */
  explain(thrown: unknown): Promise<ZkraftError>;
}

/** Time limit on the request that finds out why the file did not load. */
const DIAGNOSIS_TIMEOUT_MS = 5_000;
/** Browsers report a violation of the policy within this time. */
const VIOLATION_WAIT_MS = 1_000;
/** Of these directives, the first that a policy has governs workers. */
const WORKER_DIRECTIVES = ['worker-src', 'child-src', 'script-src', 'default-src'];

const ALLOW_BLOBS = "set worker-src 'self' blob: in the content security policy";
const SERVE_FILE = {
  field: 'assetsUrl',
  remedy:
    `${ALLOW_BLOBS}, or serve this version's dist/bundles/browser/prover-worker.js from the page's origin ` +
    'and set assetsUrl to its directory',
};

export const cannotStart = (reason: string, advice = SERVE_FILE): ZkraftError =>
  new ZkraftError('backend_unavailable', `the prover cannot start: ${reason}`, advice);

let blobUrl: string | undefined;

export function embeddedScript(): WorkerScript {
  blobUrl ??= URL.createObjectURL(new Blob([ZKRAFT_WORKER_SCRIPT], { type: 'text/javascript' }));
  return { url: blobUrl, explain: async () => cannotStart('a worker from a blob: URL did not load') };
}

/** Returns the URL of the file, or undefined if a bundler has removed the URL of this module. */
function fileUrl(directory: URL | undefined): URL | undefined {
  try {
    // Bundlers find an asset by this literal expression.
    return directory ? new URL('prover-worker.js', directory) : new URL('./prover-worker.js', import.meta.url);
  } catch {
    return undefined;
  }
}

/** What the page's content security policy has blocked: each entry is the text of the responsible directive. */
export interface Blocked {
  blob?: string;
  file?: string;
}

/** Calls `listener` when the policy blocks a worker. Returns a function that stops listening. */
export function watchPolicy(listener: (blocked: Blocked) => void): () => void {
  const scope = globalThis as unknown as EventTarget;
  function onViolation(event: Event): void {
    const { disposition, effectiveDirective, blockedURI, originalPolicy } = event as unknown as PolicyViolation;
    if (disposition !== 'enforce' || !WORKER_DIRECTIVES.includes(effectiveDirective)) return;
    const directives = originalPolicy.split(';').map((text) => text.trim().replace(/ 'nonce-[^']*'/g, ''));
    const [directive] = WORKER_DIRECTIVES.flatMap((name) => directives.filter((text) => text.split(/\s/)[0] === name));
    listener({ [blockedURI.startsWith('blob') ? 'blob' : 'file']: directive });
  }
  scope.addEventListener('securitypolicyviolation', onViolation);
  return () => scope.removeEventListener('securitypolicyviolation', onViolation);
}

/** Returns the file, for a page on which `embeddedScript` has failed. Throws `backend_unavailable` if it has no URL. */
export function scriptFile(directory: URL | undefined, blocked: Blocked): WorkerScript {
  const url = fileUrl(directory);
  const noBlobs = (): string =>
    blocked.blob
      ? `the content security policy "${blocked.blob}" forbids workers from blob: URLs`
      : 'the browser starts no workers from blob: URLs';
  if (!url) throw cannotStart(`${noBlobs()}, and the bundler has not kept the location of prover-worker.js`);
  return {
    url: url.href,
    async explain(thrown) {
      // Only Trusted Types make the constructor throw this class of error.
      if (thrown instanceof TypeError) {
        const remedy = 'create a Trusted Types policy named "default" whose createScriptURL accepts blob: URLs';
        const reason = `the content security policy "require-trusted-types-for" blocks it (${messageOf(thrown)})`;
        return cannotStart(reason, { field: 'Worker', remedy });
      }
      // The browser has reported a violation by the time this request ends.
      const { fault, advice } = await diagnose(url);
      if (blocked.file) return cannotStart(`${noBlobs()} and from ${url}`, { field: 'Worker', remedy: ALLOW_BLOBS });
      return cannotStart(`${noBlobs()}, and ${url} ${fault}`, advice);
    },
  };
}

/** Says why a worker that the content security policy allows did not start from `url`. */
async function diagnose(url: URL): Promise<{ fault: string; advice?: typeof SERVE_FILE }> {
  const orElse = (remedy: string) => ({ field: 'Worker', remedy: `${ALLOW_BLOBS}, or ${remedy}` });
  if (url.origin !== location.origin) return { fault: "is not on the page's origin" };
  const signal = AbortSignal.timeout(DIAGNOSIS_TIMEOUT_MS);
  const response = await fetch(url.href, { method: 'HEAD', signal }).catch(() => undefined);
  if (!response) {
    return { fault: 'cannot be downloaded', advice: orElse('check the connection, and let browsers cache that file') };
  }
  if (!response.ok) return { fault: `has the HTTP status ${response.status}` };
  if (!/script/i.test(response.headers.get('content-type') ?? '')) return { fault: 'is not served as JavaScript' };
  // A script cannot read the embedder policy of its page.
  const advice = orElse('try again; if the page has a Cross-Origin-Embedder-Policy header, send it with that file too');
  return { fault: 'did not start', advice };
}

/**
 * If this page will need the file, downloads it into the browser's cache. Starts no worker and never fails. `directory`
 * is called later, so that a page can still choose it after this call.
 */
export function prefetchScriptFile(directory: () => URL | undefined): void {
  if (typeof Worker === 'undefined') return;
  async function download(): Promise<void> {
    stopWatching();
    const url = fileUrl(directory());
    if (url) await (await fetch(url.href)).arrayBuffer();
  }
  const stopWatching = watchPolicy(({ blob }) => blob && download().catch(() => {}));
  setTimeout(stopWatching, VIOLATION_WAIT_MS);
  try {
    // The browser applies the policy before it finds that this URL names no script.
    new Worker(`blob:${location.origin}/none`).onerror = (event) => event.preventDefault();
  } catch {
    // A browser that throws also reports the violation.
  }
}
