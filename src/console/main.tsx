/** Entry point of the console. */
import { createRoot } from 'react-dom/client';
import { AccessProvider } from './access.tsx';
import { App } from './app.tsx';
import { store } from './storage.ts';

// A local network that needs an API key prints it in the URL. Elsewhere, such a link could sign a user in as someone else.
if (['127.0.0.1', 'localhost', '[::1]'].includes(location.hostname) && location.hash.startsWith('#key=')) {
  store('sessionStorage', 'key', location.hash.slice('#key='.length));
  history.replaceState(null, '', location.pathname);
}

createRoot(document.getElementById('root') as HTMLElement).render(
  <AccessProvider needsKey={document.body.dataset.needsKey === 'true'}>
    <App />
  </AccessProvider>,
);
