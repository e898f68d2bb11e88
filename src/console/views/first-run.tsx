/** What the Overview page shows before the first task: what the network still lacks, and how to get a proof. */

import { Link } from 'wouter';
import { shellWord } from '../../common/core/index.ts';
import { type Action, useAccess, useCircuits } from '../api.ts';
import { Badge, Card, Commands, Facts, Status } from '../components.tsx';
import { ActionButton } from '../forms.tsx';
import { taskPath } from '../location.ts';

const CIRCUIT_COMMANDS = [
  `echo 'pragma circom 2.1.6;
template Cost() {
  signal input prices[2], count;
  signal output total;
  total <== (prices[0] + prices[1]) * count;
}
component main = Cost();' > cost.circom`,
  `echo '{"prices": [2, 4], "count": 7}' > cost.json`,
  'zkraft circuits add cost --circom cost.circom',
  'zkraft submit --circuit cost --input cost.json',
];

export function FirstRun() {
  const { can, health } = useAccess();
  const circuits = useCircuits().data;
  const usable = (circuits ?? []).filter(({ circuit_type: type, status }) => type === 'merkle' && status === 'ready');
  const depths = usable.flatMap(({ depth }) => depth ?? []).sort((a, b) => a - b);
  // A network that generates keys on first use has the default depth, although it lists no circuit yet.
  const defaultDepth = health?.generates_keys ? 8 : undefined;
  const depth = depths[0] ?? defaultDepth;
  const lacks = (code: string) => health?.problems.some((found) => found.code === code && found.severity === 'error');
  function state(isMissing: boolean | undefined) {
    if (isMissing === undefined || !health?.healthy || lacks('database_unavailable'))
      return <Status status="unknown" />;
    return isMissing ? <Badge tone="bad">Missing</Badge> : <Status status="ready" />;
  }
  const keysState = state(circuits && ((circuits.length === 0 && depth === undefined) || lacks('no_circuit_key')));
  const awaitsKeys = health?.generates_keys && circuits?.length === 0;
  const proveExample: Action = async ({ client, signal }) =>
    taskPath((await client.submitMerkleTask({ leaves: ['11', '22'], leaf_index: 1, depth }, { signal })).task_id);
  const url = new URL('.', location.href).href.replace(/\/$/, '');
  return (
    <>
      <Card title="Get started" note="charts appear here after the first task">
        <Facts
          facts={{
            'Coordinator majority': state(lacks('no_majority')),
            // Only a leader knows the workers.
            Worker: state(lacks('no_majority') ? undefined : lacks('no_worker')),
            'Circuit with keys': awaitsKeys ? <Badge tone="neutral">Generated on first use</Badge> : keysState,
          }}
        />
        {health?.can_prove === false && <p>The top of the page says how to add what is missing.</p>}
      </Card>
      <div className="columns">
        <div className="stack">
          <Card title="1. Connect the command line">
            <Commands lines={[`zkraft login ${shellWord(url)}`]} />
            <p className="muted">
              If the package is installed in a project, write <code>npx zkraft</code> in each command.
            </p>
          </Card>
          <Card title="2. Prove that a leaf is in a tree">
            {depth === undefined ? (
              <p className="muted">
                This requires a built-in circuit, which an operator adds with{' '}
                <code>zkraft setup --depth 20 --publish</code>.
              </p>
            ) : (
              <Commands
                lines={[`echo '["11", "22"]' > two.json`, `zkraft submit --leaves two.json --index 1 --depth ${depth}`]}
              />
            )}
            {depth !== undefined && can('submit') && (
              <div className="actions">
                <ActionButton isPrimary action={proveExample}>
                  Prove it from here
                </ActionButton>
                {can('trees') && (
                  <Link href="/trees" className="button">
                    Import your own list
                  </Link>
                )}
              </div>
            )}
          </Card>
        </div>
        <Card title="3. Prove your own circuit">
          <Commands lines={CIRCUIT_COMMANDS} />
          <p className="muted">
            This generates development keys. Except in a local network, a gateway accepts them only with{' '}
            <code>circuits.allow_single_party_keys</code>.
          </p>
        </Card>
      </div>
    </>
  );
}
