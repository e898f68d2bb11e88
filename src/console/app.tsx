/** The frame of the console: navigation, routes and the network's health. */
import { useEffect, useRef } from 'react';
import { Link, Route, Router, Switch } from 'wouter';
import { useAccess } from './api.ts';
import { Brand, Card, Empty, ErrorBoundary, Page } from './components.tsx';
import { HealthBanner, toneOf } from './health.tsx';
import { Icon } from './icons.tsx';
import { usePath, useQueryMemory, useQueryString } from './location.ts';
import { ThemeButton } from './theme.tsx';
import { CircuitView } from './views/circuit.tsx';
import { CircuitsView } from './views/circuits.tsx';
import { OverviewView } from './views/overview.tsx';
import { TaskView } from './views/task.tsx';
import { TasksView } from './views/tasks.tsx';
import { TreeView } from './views/tree.tsx';
import { TreesView } from './views/trees.tsx';
import { WorkerView } from './views/worker.tsx';
import { WorkersView } from './views/workers.tsx';

const SECTIONS = [
  { path: '/', label: 'Overview', icon: 'overview' },
  { path: '/tasks', label: 'Tasks', icon: 'tasks' },
  { path: '/trees', label: 'Trees', icon: 'trees' },
  { path: '/circuits', label: 'Circuits', icon: 'circuits' },
  { path: '/workers', label: 'Workers', icon: 'workers' },
] as const;

export function App() {
  const { identity, health, signOut } = useAccess();
  const [path] = usePath();
  useQueryMemory();
  const main = useRef<HTMLElement>(null);
  const shownPath = useRef(path);
  // Behave like a page load: start reading and tabbing at the top of the new view.
  useEffect(() => {
    if (shownPath.current === path) return;
    shownPath.current = path;
    main.current?.focus({ preventScroll: true });
    scrollTo(0, 0);
  }, [path]);
  const section = `/${path.split('/')[1] ?? ''}`;
  const sections = SECTIONS.filter(({ path }) => identity.is_admin || path !== '/workers');

  return (
    <Router hook={usePath} searchHook={useQueryString} hrefs={(href) => `#${href}`}>
      <header className="sidebar">
        <button type="button" className="button skip" onClick={() => main.current?.focus()}>
          Skip to content
        </button>
        <Brand />
        <nav aria-label="Sections">
          {sections.map(({ path, label, icon }) => (
            <Link key={path} href={path} className="side-item" aria-current={path === section ? 'page' : undefined}>
              <Icon name={icon} />
              {label}
            </Link>
          ))}
        </nav>
        <div className="side-tools">
          <a className="side-item" href="docs">
            <Icon name="code" />
            <span>API reference</span>
          </a>
          <ThemeButton />
          {identity.authentication === 'keys' && (
            <button type="button" className="side-item" onClick={signOut}>
              <Icon name="exit" />
              <span>Sign out</span>
            </button>
          )}
        </div>
        <p className="side-status">
          <span className={`dot ${toneOf(health)}`} />
          <span>
            {{ keys: identity.owner, local: 'Local user', none: 'No authentication' }[identity.authentication]}
            <br />v{identity.version}
          </span>
        </p>
      </header>
      <HealthBanner health={health} />
      <main ref={main} tabIndex={-1} className="content">
        <ErrorBoundary key={path}>
          <Switch>
            <Route path="/" component={OverviewView} />
            <Route path="/tasks" component={TasksView} />
            <Route path="/tasks/:id">{({ id }) => <TaskView taskId={id} />}</Route>
            <Route path="/trees" component={TreesView} />
            <Route path="/trees/:id">{({ id }) => <TreeView treeId={id} />}</Route>
            <Route path="/circuits" component={CircuitsView} />
            <Route path="/circuits/:id">{({ id }) => <CircuitView circuitId={id} />}</Route>
            <Route path="/workers" component={WorkersView} />
            <Route path="/workers/:id">{({ id }) => <WorkerView workerId={id} />}</Route>
            <Route>
              <Page title="Page not found">
                <Card>
                  <Empty
                    icon="overview"
                    title="The console has no such page"
                    action={<Link href="/">Go to the overview</Link>}
                  />
                </Card>
              </Page>
            </Route>
          </Switch>
        </ErrorBoundary>
      </main>
    </Router>
  );
}
