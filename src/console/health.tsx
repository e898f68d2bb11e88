/** Polls the gateway's diagnosis, and displays it at the top of every page. */
import { useEffect, useState } from 'react';
import type { Client, GatewayHealth } from '../client/index.ts';
import type { Tone } from './components.tsx';
import { inLocalTime } from './format.ts';

/** With the gateway's 6 s for a silent leader, or the SDK's 6 s for a silent gateway, a problem shows within 10 s. */
const HEALTH_POLL_MS = 2_000;

/** Returns the latest diagnosis. It is undefined before the first one, and from when the tab is hidden until the next. */
export function useHealth(client: Client): GatewayHealth | undefined {
  const [health, setHealth] = useState<GatewayHealth>();
  useEffect(() => {
    let stop = new AbortController();
    function poll(signal: AbortSignal): void {
      if (signal.aborted) return;
      const show = (latest: GatewayHealth) => {
        setHealth(latest);
        setTimeout(poll, HEALTH_POLL_MS, signal);
      };
      // The call rejects only if the signal aborts.
      client.health({ signal }).then(show, () => {});
    }
    function restart(): void {
      stop.abort();
      stop = new AbortController();
      setHealth(undefined);
      if (!document.hidden) poll(stop.signal);
    }
    restart();
    document.addEventListener('visibilitychange', restart);
    return () => {
      document.removeEventListener('visibilitychange', restart);
      stop.abort();
    };
  }, [client]);
  return health;
}

export function toneOf(health: GatewayHealth | undefined): Tone {
  if (health === undefined) return 'neutral';
  if (!health.can_prove) return 'bad';
  return health.problems.some(({ severity }) => severity === 'warning') ? 'warning' : 'good';
}

function verdictOf(health: GatewayHealth | undefined): string {
  if (health === undefined) return 'Checking the network…';
  if (health.can_prove === null) return 'The state of the network is unknown.';
  return `The network ${health.can_prove ? 'can' : 'cannot'} prove.`;
}

/** One line that says whether the network can prove. It opens to the remedies, by itself if there is an error. */
export function HealthBanner({ health }: { health: GatewayHealth | undefined }) {
  const problems = health?.problems ?? [];
  const headline = (
    <>
      <span className="dot" />
      <span>
        <strong>{verdictOf(health)}</strong>
        {problems.map(({ severity, summary }) => severity === problems[0]?.severity && ` ${inLocalTime(summary)}.`)}
      </span>
    </>
  );
  return (
    <section className={`health ${toneOf(health)}`} aria-label="Health" aria-live="polite">
      {problems.length === 0 ? (
        <p>{headline}</p>
      ) : (
        <details open={!health?.can_prove}>
          <summary>{headline}</summary>
          {problems.map(({ summary, detail, remedy, command }) => (
            <p key={summary}>
              {problems.length > 1 && <strong>{inLocalTime(summary)}. </strong>}
              {detail && inLocalTime(detail)} {inLocalTime(remedy)}
              {command && <code>{command}</code>}
            </p>
          ))}
        </details>
      )}
    </section>
  );
}
