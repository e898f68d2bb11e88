/** Downloads of proofs, and their verification in the browser with `zkraft/verifier`. */
import { useState } from 'react';
import {
  type Batch,
  type BatchResult,
  type CompletedTask,
  formatCalldata,
  type TransitionLink,
  type VerificationKey,
  ZkraftError,
} from '../../client/index.ts';
import { shellWord } from '../../common/core/index.ts';
import type { ProofLike, ProofVerifier } from '../../prover/verifier/index.ts';
import type { Action, ActionContext } from '../api.ts';
import { Button, Card, type Column, Commands, Notice, Table, Value } from '../components.tsx';
import { formatJson, parseJson, saveFile } from '../files.ts';
import { abbreviate, formatCount, plural, shortId } from '../format.ts';
import { ActionButton, TextArea } from '../forms.tsx';

/** The errors that mean that the proof is invalid, as opposed to a failure of the verifier. */
const REJECTIONS: ReadonlySet<string> = new Set(['proof_malformed', 'public_signals_malformed', 'invalid_request']);

const SIGNALS_SHOWN = 32;

interface Verdict {
  readonly tone: 'good' | 'bad';
  readonly title: string;
  readonly children: string;
}

const importVerifier = () => import('../../prover/verifier/index.ts');
let verifier: Promise<ProofVerifier> | undefined;

/** Downloads and starts the verifier on first use. */
function loadVerifier(): Promise<ProofVerifier> {
  verifier ??= importVerifier()
    .then(({ createVerifier }) => createVerifier({ kernelUrl: 'assets' }))
    .catch((error) => {
      verifier = undefined;
      throw error;
    });
  return verifier;
}

/**
 * Verifies a proof, and returns the reason if the proof is invalid. The public signals of a transition link contain
 * only a digest of its leaves, so they must also equal the signals that are derived from the link.
 */
async function findDefect(
  key: VerificationKey,
  proof: ProofLike,
  signals: readonly string[],
  link: TransitionLink | undefined,
): Promise<string | undefined> {
  if (!(await (await loadVerifier()).verify(key, proof, signals))) {
    return 'The pairing check failed for these public signals.';
  }
  if (link && String((await importVerifier()).linkPublicSignals(link)) !== String(signals)) {
    return 'The public signals do not match the roots and leaves of the link.';
  }
  return undefined;
}

/** A card that lists the first signals of a circuit or a proof. */
export function SignalTable<Row>({
  title,
  rows,
  columns,
}: {
  title: string;
  rows: readonly Row[];
  columns: Column<Row>[];
}) {
  const note = `${rows.length > SIGNALS_SHOWN ? `first ${SIGNALS_SHOWN} of ` : ''}${formatCount(rows.length)}`;
  return (
    <Card title={title} note={note}>
      <Table rows={rows.slice(0, SIGNALS_SHOWN)} keyOf={(row) => rows.indexOf(row)} columns={columns} />
    </Card>
  );
}

/** Says in words what the public signals of a built-in sparse circuit mean. Other circuits have no statement. */
export function Statement({ circuit_id: circuitId, named_public_signals: named }: CompletedTask) {
  if (!/^merkle-sparse-\d+$/.test(circuitId)) return null;
  const signal = (name: string) => <code title={named[name]}>{abbreviate(named[name] ?? '')}</code>;
  const exists = named.exists === '1';
  return (
    <Notice tone="neutral" title={exists ? 'Proof of presence' : 'Proof of absence'}>
      The sparse tree with the root {signal('root')}{' '}
      {exists ? (
        <>
          has the key {signal('key')}, with the value {signal('value')}
        </>
      ) : (
        <>does not have the key {signal('key')}</>
      )}
      .
    </Notice>
  );
}

export const SignalValues = ({ named_public_signals: named }: CompletedTask) => (
  <SignalTable
    title="Signal values"
    rows={Object.entries(named)}
    columns={[
      { title: 'Name', cell: ([name]) => <code>{name}</code> },
      { title: 'Value', cell: ([name, value]) => <Value value={value} label={name} /> },
    ]}
  />
);

export type CircuitVersion = Pick<CompletedTask, 'circuit_id' | 'circuit_version'>;

/** The name includes the version, so that the keys of several circuits can share a download folder. */
const keyFileOf = ({ circuit_id: id, circuit_version: version }: CircuitVersion): string =>
  `${id}-${shortId(version)}-verification_key.json`;

export function KeyButton({ circuit }: { circuit: CircuitVersion }) {
  const { circuit_id: id, circuit_version: version } = circuit;
  const save: Action = async ({ client, signal }) =>
    saveFile(keyFileOf(circuit), formatJson(await client.verificationKey(id, version, { signal })));
  return (
    <ActionButton icon="download" action={save}>
      verification_key.json
    </ActionButton>
  );
}

/** Shows the command that verifies downloaded files. `target` has its quoted arguments, without the key. */
export const VerifyCommand = ({ circuit, target }: { circuit: CircuitVersion; target: string }) => (
  <div className="field">
    <span className="muted">To verify the downloads, run this in their folder:</span>
    <Commands lines={[`zkraft verify ${target} --vkey ${shellWord(keyFileOf(circuit))}`]} />
  </div>
);

/** Returns the start of the names of a task's files. It omits the leaf, which the proof hides. */
const filePrefixOf = ({ task_id: taskId, position }: CompletedTask): string =>
  shortId(taskId) + (position === undefined ? '' : `-item-${position}`);

export function Proof(task: CompletedTask) {
  const { task_id: taskId, circuit_id: circuitId, circuit_version: circuitVersion, proof, link, calldata } = task;
  const prefix = filePrefixOf(task);
  const original = { proof: formatJson(proof), signals: formatJson(task.public_signals) };
  const [texts, setTexts] = useState(original);
  // A verdict is shown only for the texts that were verified.
  const [result, setResult] = useState<{ texts: object; verdict: Verdict }>();
  const isEdited = texts.proof !== original.proof || texts.signals !== original.signals;

  const verify: Action = async ({ client, signal }) => {
    const key = await client.verificationKey(circuitId, circuitVersion, { signal });
    const reject = (children: string) =>
      setResult({ texts, verdict: { tone: 'bad', title: 'Proof rejected', children } });
    try {
      const signals = parseJson<string[]>(texts.signals, 'the list of public signals');
      const defect = await findDefect(key, parseJson(texts.proof, 'the proof'), signals, link);
      if (defect) return reject(defect);
    } catch (thrown) {
      const error = ZkraftError.from(thrown);
      if (!REJECTIONS.has(error.code)) throw error;
      return reject(error.message);
    }
    const children = `This browser checked the proof and its public signals against the verification key of ${circuitId}.`;
    setResult({ texts, verdict: { tone: 'good', title: 'Proof is valid', children } });
  };
  const saveCalldata: Action = async ({ client, signal }) =>
    saveFile(`${prefix}-calldata.txt`, calldata ?? formatCalldata(await client.taskCalldata(taskId, { signal })));

  const downloads = (
    <>
      <ActionButton icon="download" action={() => saveFile(`${prefix}-proof.json`, original.proof)}>
        proof.json
      </ActionButton>
      <ActionButton icon="download" action={() => saveFile(`${prefix}-public.json`, original.signals)}>
        public.json
      </ActionButton>
      <ActionButton icon="download" action={saveCalldata}>
        calldata.txt
      </ActionButton>
      <KeyButton circuit={task} />
    </>
  );
  return (
    <Card title="Proof" actions={downloads}>
      <div className="columns">
        <TextArea
          label="Groth16 proof"
          rows={9}
          value={texts.proof}
          onChange={({ target }) => setTexts({ ...texts, proof: target.value })}
        />
        <TextArea
          label="Public signals"
          rows={9}
          value={texts.signals}
          onChange={({ target }) => setTexts({ ...texts, signals: target.value })}
        />
      </div>
      {result?.texts === texts && <Notice {...result.verdict} />}
      <div className="actions">
        <ActionButton isPrimary action={verify}>
          Verify in browser
        </ActionButton>
        {isEdited ? (
          <Button onClick={() => setTexts(original)}>Undo changes</Button>
        ) : (
          <span className="muted">Change a digit to see the verifier reject the proof.</span>
        )}
      </div>
      <VerifyCommand circuit={task} target={`--proof ${prefix}-proof.json --public ${prefix}-public.json`} />
    </Card>
  );
}

/** The actions on all the proofs of a finished batch. */
export function BatchProofs(batch: Batch) {
  const { task_id: taskId, circuit_id: circuitId, size } = batch;
  const resultsFile = `results-${shortId(taskId)}.jsonl`;
  // The links of a transition chain have different keys, which their own pages offer.
  const hasOneKey = !/^merkle-(append|update)-\d+-\d+$/.test(circuitId);
  const [verdict, setVerdict] = useState<Verdict>();
  async function* results({ client, signal, report }: ActionContext): AsyncGenerator<BatchResult, void> {
    for await (const result of client.batchResults(taskId, { signal })) {
      signal.throwIfAborted();
      report({ text: `${formatCount(result.position + 1)} of ${formatCount(size)}` });
      yield result;
    }
  }

  const verify: Action = async (context) => {
    const { client, signal } = context;
    setVerdict(undefined);
    // The links of a transition chain use different circuits, so look up the key of each version.
    const keys = new Map<string | undefined, VerificationKey>();
    let count = 0;
    for await (const {
      link,
      circuit_version: circuitVersion,
      position,
      proof,
      public_signals: publicSignals = [],
    } of results(context)) {
      if (proof === undefined) continue;
      let key = keys.get(circuitVersion);
      if (key === undefined) {
        key = await client.verificationKey(link?.circuit_id ?? circuitId, circuitVersion, { signal });
        keys.set(circuitVersion, key);
      }
      const defect = await findDefect(key, proof, publicSignals, link);
      if (defect) return setVerdict({ tone: 'bad', title: `Proof of item ${position} rejected`, children: defect });
      count += 1;
    }
    setVerdict({
      tone: 'good',
      title: 'All proofs are valid',
      children: `This browser checked ${plural(count, 'proof')}.`,
    });
  };
  const save: Action = async (context) => {
    const lines: string[] = [];
    // The file is meant to be passed on, and a leaf index says which member made a proof.
    for await (const { leaf_index: _member, ...result } of results(context)) {
      // `zkraft verify` requires a proof or an error on each line.
      const error = result.error ?? (result.proof ? undefined : result.status);
      lines.push(`${JSON.stringify({ ...result, error })}\n`);
    }
    saveFile(resultsFile, lines.join(''));
  };
  return (
    <>
      {verdict && <Notice {...verdict} />}
      <div className="actions">
        <ActionButton isPrimary action={verify}>
          Verify all in browser
        </ActionButton>
        <ActionButton icon="download" action={save}>
          All results
        </ActionButton>
        {hasOneKey && <KeyButton circuit={batch} />}
      </div>
      {hasOneKey && <VerifyCommand circuit={batch} target={resultsFile} />}
    </>
  );
}
