/** The timing page: runs `PROVERS` in turns on a circuit, and shows the answer, the times and a report. */
import { formatBytes, plural, ZkraftError } from '../../../src/common/core/index.ts';
import { openZkey } from '../../../src/prover/formats/index.ts';
import { countConstraints } from '../../circuits/constraints.ts';
import { formatEstimate } from '../../harness/report.ts';
import { estimateOf, interleave, METHOD, ratioOf, speedupText, UNCERTAIN_FACTOR } from '../../harness/statistics.ts';
import { LATER_PROOFS, proofMs, type Timings } from '../timings.ts';
import { type FrameProgress, timeInFrame } from './frames.ts';
import { bytesOf, notLoaded, PROVERS } from './provers.ts';

/** The build defines this constant. */
declare const ZKRAFT_VERSION: string;

const BASELINE = 'snarkjs';
const COLUMNS = ['later', 'first'] as const;
type Column = (typeof COLUMNS)[number];
/** index.html also states this time. */
const BUDGET_MS = 45_000;
const DOWNLOAD_MS_MAX = 300_000;

/** What became of a prover in a run. */
interface Outcome {
  readonly id: string;
  readonly title: string;
  /** One for each round, or none after an error. */
  samples: Timings[];
  error?: ZkraftError;
  /** The GPU adapter that the prover opened. */
  adapter?: string;
}

const byId = <Type = HTMLElement>(id: string) => document.getElementById(id) as Type;
const form = byId<HTMLFormElement>('form');
const progress = byId<HTMLProgressElement>('progress');
const report = byId<HTMLTextAreaElement>('report');
const gpuChoice = byId<HTMLInputElement>('gpu');
const ownChoice = byId<HTMLInputElement>('own');

function element(tag: string, properties: object, ...children: (Node | string)[]): HTMLElement {
  const created = Object.assign(document.createElement(tag), properties);
  created.append(...children);
  return created;
}

const setStatus = (text: string) => byId('status').replaceChildren(text);

function showError(subject: string, { problem, remedy, code }: ZkraftError): void {
  const text = `${problem}${remedy ? `; ${remedy}` : ''} `;
  byId('errors').append(
    element('p', {}, element('strong', {}, `${subject}: `), text, element('code', {}, `[${code}]`)),
  );
}

const timesOf = ({ samples }: Outcome, column: Column): number[] => samples.map((each) => proofMs(each, column));

const timeText = (outcome: Outcome, column: Column): string =>
  formatEstimate('wall_ms', estimateOf(timesOf(outcome, column)));

/** Compares a prover with the baseline. Returns no text for the baseline itself, or if the baseline failed. */
function comparisonOf(outcome: Outcome, column: Column, outcomes: readonly Outcome[]): string[] {
  const baseline = outcomes.find(({ id, error }) => id === BASELINE && !error);
  if (baseline === undefined || baseline === outcome) return [];
  return [speedupText(ratioOf(timesOf(baseline, column), timesOf(outcome, column)), baseline.title)];
}

function detailsOf({ adapter, samples: [timings] }: Outcome): string {
  if (adapter !== undefined || timings === undefined) return adapter ?? '';
  return `${plural(timings.threads, 'thread')}${timings.tier ? `, ${timings.tier} kernel` : ''}`;
}

/** Describes the later proofs of the first prover that did not fail. */
function answerOf(outcomes: readonly Outcome[]): string {
  const outcome = outcomes.find(({ error }) => !error);
  if (outcome === undefined) return 'No prover finished.';
  const time = `Once loaded, ${outcome.title} proves in ${timeText(outcome, 'later')}.`;
  return [time, ...comparisonOf(outcome, 'later', outcomes).map((text) => `That is ${text}.`)].join(' ');
}

function isUncertain(outcome: Outcome): boolean {
  if (outcome.error) return false;
  const { value, high = value } = estimateOf(timesOf(outcome, 'later'));
  return high > UNCERTAIN_FACTOR * value;
}

function tableRows(outcomes: readonly Outcome[]): HTMLElement[] {
  const meanMs = (outcome: Outcome, column: Column) => (outcome.error ? 0 : estimateOf(timesOf(outcome, column)).value);
  const longestMs = Math.max(...outcomes.flatMap((outcome) => COLUMNS.map((column) => meanMs(outcome, column))));
  return outcomes.map((outcome) => {
    const cells = COLUMNS.map((column) => {
      if (outcome.error) return element('td', {}, element('small', {}, 'Failed'));
      const bar = element('span', { className: outcome.id === BASELINE ? 'bar baseline' : 'bar' });
      bar.style.width = `${(100 * meanMs(outcome, column)) / longestMs}%`;
      const comparison = element('small', {}, ...comparisonOf(outcome, column, outcomes));
      return element('td', {}, element('strong', {}, timeText(outcome, column)), bar, comparison);
    });
    const name = element('th', { scope: 'row' }, outcome.title, element('small', {}, detailsOf(outcome)));
    return element('tr', {}, name, ...cells);
  });
}

/** Returns a prover's line of the report. An error appears only as its code, because its message can name a signal. */
function reportLine(outcome: Outcome, outcomes: readonly Outcome[]): string {
  const { error, adapter } = outcome;
  const details = detailsOf(outcome);
  const title = `${outcome.title}${details && ` (${details})`}`;
  if (error) {
    // These messages come from the driver, and are all that a reader of the report can learn about the fault.
    const isOfDriver = adapter !== undefined && ['prover_crashed', 'backend_unavailable'].includes(error.code);
    return `${title}: failed with ${error.code}${isOfDriver ? `: ${error.problem}` : ''}`;
  }
  const textOf = (column: Column) => [timeText(outcome, column), ...comparisonOf(outcome, column, outcomes)].join(', ');
  return `${title}: first proof ${textOf('first')}; later proofs ${textOf('later')}`;
}

async function download(path: string, signal: AbortSignal): Promise<Blob> {
  const blob = await fetch(path, { signal: AbortSignal.any([signal, AbortSignal.timeout(DOWNLOAD_MS_MAX)]) })
    .then((response) => (response.ok ? response.blob() : undefined))
    .catch(() => undefined);
  if (blob === undefined) throw notLoaded(path);
  return blob;
}

/** Reads the visitor's files or the sample. Throws a coded error that quotes no file. */
async function readCircuit(signal: AbortSignal) {
  const isOwn = ownChoice.checked;
  setStatus(isOwn ? 'Reading the files' : 'Downloading the sample circuit');
  const sources = isOwn
    ? ['zkey', 'wasm', 'input'].map((name) => new FormData(form).get(name))
    : await Promise.all(['zkey', 'wasm', 'json'].map((type) => download(`sample.${type}`, signal)));
  const [zkey, wasm, json] = sources as [Blob, Blob, Blob];
  const read = (file: Blob, field: string) =>
    bytesOf(file).catch(() => {
      const remedy = 'choose it again if it has changed; a browser cannot read much more than 2 GB';
      throw new ZkraftError('file_invalid', `the ${field} file cannot be read`, { field, remedy });
    });
  const text = new TextDecoder().decode(await read(json, 'input'));
  let input: unknown;
  try {
    input = JSON.parse(text);
  } catch {
    const remedy = "choose a file with a JSON object of the circuit's input signals";
    throw new ZkraftError('invalid_json', 'the input file is not valid JSON', { field: 'input', remedy });
  }
  await read(wasm, 'wasm');
  const key = openZkey(await read(zkey, 'zkey'));
  const facts = [
    ...(isOwn ? [] : ['the sample merkle-20']),
    plural(countConstraints(key), 'constraint'),
    plural(key.header.wires, 'wire'),
    `key of ${formatBytes(zkey.size)}`,
  ];
  return { files: { zkey, wasm, input }, facts: facts.join(', ') };
}

function stepText(state: FrameProgress): string {
  if ('isVerifying' in state) return 'verifying the proofs';
  if (!('adapter' in state)) return state.proofs > LATER_PROOFS ? 'finishing' : `proof ${state.proofs + 1}`;
  return `proof 1, which can take minutes${state.shader ? ` (compiling the shader ${state.shader})` : ''}`;
}

/** Times the selected provers in turns, and shows the progress. A prover that fails takes no further turns. */
async function takeTurns(files: { zkey: Blob; wasm: Blob; input: unknown }, signal: AbortSignal): Promise<Outcome[]> {
  const outcomes = Object.entries(PROVERS)
    .filter(([, { usesGpu }]) => !usesGpu || gpuChoice.checked)
    .map(([id, { title }]): Outcome => ({ id, title, samples: [] }));
  const startMs = performance.now();
  let [turns, endMs] = [0, 0];
  const turnOf = (outcome: Outcome) => async () => {
    if (outcome.error) return;
    const request = { ...files, prover: outcome.id, laterProofs: LATER_PROOFS };
    const result = await timeInFrame(request, signal, (state) => {
      if ('adapter' in state) outcome.adapter = state.adapter;
      const leftSeconds = 5 * Math.max(1, Math.ceil((endMs - performance.now()) / 5_000));
      const left = endMs > 0 ? `; about ${leftSeconds} s left` : '';
      setStatus(`Round ${outcome.samples.length + 1}, ${outcome.title}: ${stepText(state)}${left}`);
    }).catch(ZkraftError.from);
    signal.throwIfAborted();
    if (result instanceof ZkraftError) {
      Object.assign(outcome, { error: result, samples: [] });
      showError(outcome.title, result);
    } else {
      outcome.samples.push(result);
    }
  };
  const rounds = byId<HTMLInputElement>('rounds').valueAsNumber || { budgetMs: BUDGET_MS };
  await interleave(outcomes.map(turnOf), 0, rounds, (fraction) => {
    progress.value = fraction;
    // The provers differ in speed, so only whole rounds give an estimate.
    if (turns > 0 && turns % outcomes.length === 0) endMs = startMs + (performance.now() - startMs) / fraction;
    turns += 1;
  });
  return outcomes;
}

async function run(signal: AbortSignal): Promise<void> {
  let wasHidden = document.hidden;
  document.onvisibilitychange = () => {
    wasHidden = true;
  };
  const { files, facts } = await readCircuit(signal);
  const snarkjs = await download('snarkjs.json', signal)
    .then(async (blob) => JSON.parse(await blob.text()))
    .catch(() => ({ version: '(unknown version)' }));
  const outcomes = await takeTurns(files, signal);
  const rounds = Math.max(...outcomes.map(({ samples }) => samples.length));
  const warnings: string[] = [];
  if (wasHidden) warnings.push('Warning: the tab was hidden during the run, which can slow a prover.');
  if (outcomes.some(isUncertain)) {
    warnings.push('Warning: the samples vary widely. Close other programs, or set more rounds under Options.');
  }
  const conditions = [`Circuit: ${facts}.`, `Rounds: ${rounds}.${rounds > 1 ? ` ${METHOD}` : ''}`];
  const answer = answerOf(outcomes);
  byId('warnings').replaceChildren(...warnings.map((warning) => element('p', {}, warning)));
  byId('answer').replaceChildren(answer);
  byId('rows').replaceChildren(...tableRows(outcomes));
  byId('conditions').replaceChildren(conditions.join(' '));
  report.value = [
    answer,
    ...warnings,
    `zkraft ${ZKRAFT_VERSION} beside snarkjs ${snarkjs.version}, ${new Date().toISOString().slice(0, 10)}`,
    `Browser: ${navigator.userAgent}`,
    `Cores: ${navigator.hardwareConcurrency}`,
    ...conditions,
    ...outcomes.map((outcome) => reportLine(outcome, outcomes)),
  ].join('\n');
  byId('results').hidden = rounds === 0;
  byId('sharing').hidden = false;
  setStatus(outcomes.some(({ error }) => error) ? 'Finished with errors.' : 'Finished. All proofs are valid.');
}

function setRunning(isRunning: boolean): void {
  const [start, cancel] = [byId<HTMLButtonElement>('start'), byId<HTMLButtonElement>('cancel')];
  const movesFocus = isRunning || document.activeElement === cancel;
  byId<HTMLFieldSetElement>('choices').disabled = isRunning;
  [start.disabled, cancel.disabled, progress.hidden] = [isRunning, !isRunning, !isRunning];
  progress.value = 0;
  if (movesFocus) (isRunning ? cancel : start).focus();
}

form.onsubmit = async (event) => {
  event.preventDefault();
  const abort = new AbortController();
  byId('cancel').onclick = () => abort.abort();
  for (const id of ['results', 'sharing']) byId(id).hidden = true;
  for (const id of ['errors', 'copied']) byId(id).replaceChildren();
  // A disabled field has no value, so the run reads the form first.
  const running = run(abort.signal);
  setRunning(true);
  await running.catch((thrown) => {
    setStatus(abort.signal.aborted ? 'Cancelled.' : '');
    if (!abort.signal.aborted) showError('Cannot start', ZkraftError.from(thrown));
  });
  setRunning(false);
  byId('results').scrollIntoView({ block: 'nearest' });
};

/** A disabled fieldset does not require its files. */
function showFiles(): void {
  Object.assign(byId('files'), { hidden: !ownChoice.checked, disabled: !ownChoice.checked });
}
form.onchange = showFiles;
// A browser can restore the choice of a circuit without a change event.
addEventListener('pageshow', showFiles);

byId('copy').onclick = async () => {
  report.select();
  try {
    await navigator.clipboard.writeText(report.value);
    byId('copied').replaceChildren('Copied.');
  } catch {
    // A page without HTTPS has no clipboard.
    byId('copied').replaceChildren('The report is selected. Copy it with the keyboard or the menu.');
  }
};

if (!navigator.gpu) {
  gpuChoice.disabled = true;
  byId('gpu-note').replaceChildren('needs a browser with WebGPU, and HTTPS or localhost');
}
setStatus('');
setRunning(false);
