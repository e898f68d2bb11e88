/** Entry point of the console. */
import { createRoot } from 'react-dom/client';
import { AccessProvider } from './access.tsx';
import { App } from './app.tsx';

createRoot(document.getElementById('root') as HTMLElement).render(
  <AccessProvider needsKey={document.body.dataset.needsKey === 'true'}>
    <App />
  </AccessProvider>,
);
