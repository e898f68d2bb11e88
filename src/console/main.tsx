/** Entry point of the console. */
import { createRoot } from 'react-dom/client';
import { isLoopback } from '../common/core/index.ts';
import { AccessProvider } from './access.tsx';
import { App } from './app.tsx';
import { ErrorBoundary } from './components.tsx';
import { store } from './storage.ts';

/** Takes the key from the URL that a local network prints. Elsewhere, such a link could sign a user in as someone else. */
function takeKeyFromUrl(): boolean {
  const key = /^#key=(.+)/.exec(location.hash)?.[1];
  if (key === undefined || !isLoopback(location.hostname)) return false;
  store('sessionStorage', 'key', key);
  history.replaceState(null, '', location.pathname);
  return true;
}

takeKeyFromUrl();
addEventListener('hashchange', () => takeKeyFromUrl() && location.reload());

createRoot(document.getElementById('root') as HTMLElement).render(
  <AccessProvider needsKey={document.body.dataset.needsKey === 'true'}>
    <ErrorBoundary>
      <App />
    </ErrorBoundary>
  </AccessProvider>,
);
