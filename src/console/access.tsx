/**
 * Sign-in, and the state that belongs to one API key.
 *
 * The key is kept in the tab's `sessionStorage` and sent only in the Authorization header. Signing out discards the
 * key together with all data that was read with it.
 */
import { QueryCache, QueryClient, QueryClientProvider } from '@tanstack/react-query';
import { type FormEvent, type ReactNode, useEffect, useState } from 'react';
import { createClient, type Identity, ZkraftError } from '../client/index.ts';
import { AccessContext, LATE_MS, POLL_MS, reportPreparing } from './api.ts';
import { Brand, ErrorNotice, Loading, Notice } from './components.tsx';
import { consoleError } from './errors.ts';
import { Field, takeFields } from './forms.tsx';
import { HealthBanner, useHealth } from './health.tsx';
import { load, store } from './storage.ts';

const REQUEST_TIMEOUT_MS = 15_000;

/** The statuses that the client understands whoever sends them. */
const PROXY_STATUSES = [413, 429, 502, 503, 504];

/** Returns whether a proxy has answered in place of the gateway, with a status that does not say so. */
async function isMisleading(response: Response): Promise<boolean> {
  if (response.ok) return response.headers.get('content-type')?.startsWith('text/html') === true;
  if (PROXY_STATUSES.includes(response.status)) return false;
  const body = await response
    .clone()
    .json()
    .catch(() => undefined);
  return typeof body?.code !== 'string';
}

/** Sends the requests of the console's client. */
async function fetchFromGateway(url: RequestInfo | URL, init?: RequestInit): Promise<Response> {
  const headers = new Headers(init?.headers);
  // Ask the gateway to report after a second that it is generating keys. The client omits this header in a web page,
  // because another origin would have to allow it.
  headers.set('prefer', 'wait=1');
  const response = await fetch(url, { ...init, headers });
  if (!(await isMisleading(response))) return response;
  // The client would suspect a wrong URL and give up. This URL has served the page, so the cause is an outage.
  const answer = response.type === 'opaqueredirect' ? 'a redirect' : `HTTP ${response.status}`;
  const error = `a proxy answered with ${answer} in place of the gateway`;
  return Response.json({ code: 'gateway_unavailable', error }, { status: 502 });
}

export function AccessProvider({ needsKey, children }: { needsKey: boolean; children: ReactNode }) {
  const [apiKey, setApiKey] = useState(() => load('sessionStorage', 'key'));
  const [wasRejected, setRejected] = useState(false);
  // The gateway may have enabled authentication since the page was loaded.
  const [isKeyRequired, setKeyRequired] = useState(needsKey);
  function changeKey(key: string | undefined, isRejected = false): void {
    store('sessionStorage', 'key', key);
    setApiKey(key);
    setRejected(isRejected);
    setKeyRequired(true);
  }
  if (apiKey === undefined && isKeyRequired) return <SignIn wasRejected={wasRejected} onKey={changeKey} />;
  return (
    <Connection key={apiKey} apiKey={apiKey} onEnd={(isRejected) => changeKey(undefined, isRejected)}>
      {children}
    </Connection>
  );
}

function Connection(props: { apiKey: string | undefined; onEnd(isRejected: boolean): void; children: ReactNode }) {
  const { apiKey, onEnd, children } = props;
  const [identity, setIdentity] = useState<Identity>();
  const [{ client, queries, onError }] = useState(() => {
    function onError(thrown: unknown): void {
      if (ZkraftError.from(thrown).code === 'unauthenticated') onEnd(true);
    }
    return {
      onError,
      client: createClient({
        url: location.href,
        timeoutMs: REQUEST_TIMEOUT_MS,
        ...(apiKey && { apiKey }),
        fetch: fetchFromGateway,
        onPreparing: reportPreparing,
      }),
      queries: new QueryClient({
        queryCache: new QueryCache({ onError }),
        // A gateway on this machine is reachable even if the browser is offline.
        defaultOptions: { queries: { retry: false, networkMode: 'always', gcTime: LATE_MS } },
      }),
    };
  });
  const health = useHealth(client);
  const [failure, setFailure] = useState<ZkraftError>();
  useEffect(() => {
    let timer: number | undefined;
    const identify = () =>
      client.identity({ retriesMax: 0 }).then(setIdentity, (thrown) => {
        setFailure(consoleError(thrown));
        timer = window.setTimeout(identify, POLL_MS);
        onError(thrown);
      });
    void identify();
    return () => clearTimeout(timer);
  }, [client, onError]);

  if (identity === undefined) {
    return (
      <>
        <HealthBanner health={health} />
        <main className="gate">{failure ? <ErrorNotice error={failure} /> : <Loading />}</main>
      </>
    );
  }
  const can = (scope: Identity['scopes'][number]): boolean =>
    identity.scopes.includes(scope) || identity.scopes.includes('admin');
  return (
    <QueryClientProvider client={queries}>
      <AccessContext value={{ client, identity, health, can, signOut: () => onEnd(false) }}>{children}</AccessContext>
    </QueryClientProvider>
  );
}

/** Matches a key, alone or as it appears in a request's header. */
const PASTED_KEY = /^\s*(?:authorization:\s*)?(?:bearer\s+)?([!-~]+)\s*$/i;

function SignIn({ wasRejected, onKey }: { wasRejected: boolean; onKey(key: string): void }) {
  const [isMalformed, setMalformed] = useState(false);
  function submit(event: FormEvent<HTMLFormElement>): void {
    const key = PASTED_KEY.exec(takeFields(event)('key') ?? '')?.[1];
    if (key === undefined) setMalformed(true);
    else onKey(key);
  }
  const [client] = useState(() => createClient({ url: location.href }));
  return (
    <>
      <HealthBanner health={useHealth(client)} />
      <main className="gate">
        <title>Sign in · zkraft</title>
        <Brand />
        <form className="card form" onSubmit={submit}>
          <h1>Sign in</h1>
          {isMalformed && (
            <Notice tone="bad" title="This is not an API key">
              A key is one word of ASCII characters. Paste it without the text around it.
            </Notice>
          )}
          {wasRejected && !isMalformed && (
            <Notice tone="bad" title="The gateway rejected the API key">
              The key is mistyped, has expired or was revoked.
            </Notice>
          )}
          <Field
            label="API key"
            name="key"
            type="password"
            required
            autoFocus
            hint="The key stays in this browser tab until you sign out or close the tab."
          />
          <button type="submit" className="button primary">
            Sign in
          </button>
        </form>
        <p className="muted">
          An operator creates keys with <code>zkraft admin keys create</code>.
        </p>
      </main>
    </>
  );
}
