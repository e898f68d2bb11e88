/** Entry point of the console. */
import { createRoot } from 'react-dom/client';
import { AccessProvider } from './access.tsx';
import { App } from './app.tsx';

// The SDK uses randomUUID for idempotency keys. Browsers omit it on plain HTTP pages from hosts other than localhost.
crypto.randomUUID ??= () => crypto.getRandomValues(new Uint32Array(5)).join('-') as ReturnType<Crypto['randomUUID']>;

createRoot(document.getElementById('root') as HTMLElement).render(
  <AccessProvider needsKey={document.body.dataset.needsKey === 'true'}>
    <App />
  </AccessProvider>,
);
