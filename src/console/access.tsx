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
import { Field } from './forms.tsx';
import { HealthBanner, useHealth } from './health.tsx';
import { load, store } from './storage.ts';

const REQUEST_TIMEOUT_MS = 15_000;

/**
 * Asks the gateway to report after a second that it is generating keys. The client omits this header in a web page,
 * because another origin would have to allow it.
 */
function fetchPromptly(url: RequestInfo | URL, init?: RequestInit): Promise<Response> {
  const headers = new Headers(init?.headers);
  headers.set('prefer', 'wait=1');
  return fetch(url, { ...init, headers });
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
        fetch: fetchPromptly,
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
        setFailure(ZkraftError.from(thrown));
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

function SignIn({ wasRejected, onKey }: { wasRejected: boolean; onKey(key: string): void }) {
  function submit(event: FormEvent<HTMLFormElement>): void {
    event.preventDefault();
    onKey(String(new FormData(event.currentTarget).get('key')).trim());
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
          {wasRejected && (
            <Notice tone="bad" title="The gateway rejected the API key">
              The key is mistyped, has expired or was revoked.
            </Notice>
          )}
          <Field
            label="API key"
            name="key"
            type="password"
            required
            pattern="\s*[!-~]+\s*"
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
