/** The Circuits page: the built-in circuits and those that the owner registered. */
import { Link } from 'wouter';
import type { Circuit } from '../../client/index.ts';
import { UNRECOGNIZED_PTAU } from '../../common/core/index.ts';
import { useCircuits } from '../api.ts';
import { Badge, Card, Empty, Loaded, Page, Status, Table } from '../components.tsx';
import { formatBytes, formatCount, formatMs } from '../format.ts';
import { circuitPath } from '../location.ts';

const SETUPS = {
  ceremony: ['good', 'Ceremony'],
  'single-party': ['warning', 'Single party'],
  unknown: ['neutral', 'Unknown'],
} as const;

export function Setup({ circuit }: { circuit: Circuit }) {
  const [tone, name] = SETUPS[circuit.trusted_setup];
  return circuit.ptau_file === UNRECOGNIZED_PTAU ? (
    <Badge tone="warning">{`${name}, unrecognized ptau`}</Badge>
  ) : (
    <Badge tone={tone}>{name}</Badge>
  );
}

export function CircuitsView() {
  const reading = useCircuits();
  return (
    <Page title="Circuits">
      <Card>
        <Loaded reading={reading}>
          {(circuits) =>
            circuits.length === 0 ? (
              <Empty icon="circuits" title="No circuits yet">
                An operator publishes the built-in circuits with <code>zkraft setup --publish</code>.
              </Empty>
            ) : (
              <Table
                rows={circuits.toSorted((a, b) => a.circuit_id.localeCompare(b.circuit_id, 'en', { numeric: true }))}
                keyOf={({ circuit_id: circuitId }) => circuitId}
                columns={[
                  {
                    title: 'Circuit',
                    className: 'name',
                    cell: ({ circuit_id: circuitId }) => <Link href={circuitPath(circuitId)}>{circuitId}</Link>,
                  },
                  { title: 'Status', cell: ({ status }) => <Status status={status} /> },
                  { title: 'Source', cell: (circuit) => (circuit.built_in ? 'Built in' : 'Registered') },
                  { title: 'Setup', cell: (circuit) => <Setup circuit={circuit} /> },
                  { title: 'Constraints', className: 'number', cell: ({ constraints }) => formatCount(constraints) },
                  {
                    title: 'Proving key',
                    className: 'number minor',
                    cell: ({ files }) => files.zkey && formatBytes(files.zkey.bytes),
                  },
                  {
                    title: 'Proof time',
                    className: 'number',
                    cell: ({ cost }) => (
                      <>
                        {formatMs(cost.witness_ms + cost.prove_ms)}{' '}
                        <span className="muted">{cost.measured ? 'measured' : 'estimated'}</span>
                      </>
                    ),
                  },
                ]}
              />
            )
          }
        </Loaded>
      </Card>
      <p className="muted">
        Register your own circom circuit with <code>zkraft circuits add ID --zkey FILE --wasm FILE</code>.
      </p>
    </Page>
  );
}
