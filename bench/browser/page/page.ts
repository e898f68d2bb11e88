/** The timing page: runs each of `PROVERS` on the visitor's files, and shows the times and a report. */
import { formatBytes, plural, ZkraftError } from '../../../src/common/core/index.ts';
import { openZkey } from '../../../src/prover/formats/index.ts';
import { countConstraints } from '../../circuits/constraints.ts';
import { duration } from '../../harness/report.ts';
import { median } from '../../harness/statistics.ts';
import { LATER_PROOFS, type Timings } from '../timings.ts';
import { timeInFrame } from './frames.ts';
import { bytesOf, PROVERS } from './provers.ts';

/** The build defines this constant. */
declare const ZKRAFT_VERSION: string;

const BASELINE = 'snarkjs';
const COLUMNS = ['first', 'later'] as const;

/** What became of each prover so far. */
type Outcomes = Map<string, Timings | ZkraftError>;

const byId = <Type = HTMLElement>(id: string) => document.getElementById(id) as Type;
const form = byId<HTMLFormElement>('files');
const progress = byId<HTMLProgressElement>('progress');
const report = byId<HTMLTextAreaElement>('report');
const gpuChoice = byId<HTMLInputElement>('gpu');
/** The adapter of each prover of this run that has opened one. */
const adapters = new Map<string, string>();

const selectedProvers = () => Object.entries(PROVERS).filter(([, { usesGpu }]) => !usesGpu || gpuChoice.checked);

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

function timeOf(outcome: Timings | ZkraftError | undefined, column: (typeof COLUMNS)[number]): number | undefined {
  if (outcome === undefined || outcome instanceof ZkraftError) return undefined;
  const times = outcome.proofs.map(({ wallMs }) => wallMs);
  return column === 'first' ? times[0] : median(times.slice(1));
}

function detailsOf(id: string, outcome: Timings | ZkraftError | undefined): string {
  const timings = outcome instanceof ZkraftError ? undefined : outcome;
  return (
    adapters.get(id) ??
    [timings && plural(timings.threads, 'thread'), timings?.tier && `${timings.tier} kernel`].filter(Boolean).join(', ')
  );
}

function showTable(outcomes: Outcomes): void {
  const longestMs = Math.max(...[...outcomes.values()].flatMap((each) => COLUMNS.map((key) => timeOf(each, key) ?? 0)));
  const rows = selectedProvers().map(([id, { title }]) => {
    const outcome = outcomes.get(id);
    const cells = COLUMNS.map((column) => {
      const [ms, baselineMs] = [timeOf(outcome, column), timeOf(outcomes.get(BASELINE), column)];
      if (ms === undefined) return element('td', {}, element('small', {}, outcome ? 'Failed' : 'Not timed'));
      const bar = element('span', { className: id === BASELINE ? 'bar baseline' : 'bar' });
      bar.style.width = `${(100 * ms) / longestMs}%`;
      const cell = element('td', {}, element('strong', {}, duration(ms)), bar);
      if (id === BASELINE || baselineMs === undefined) return cell;
      const [ratio, words] = ms <= baselineMs ? [baselineMs / ms, 'as fast'] : [ms / baselineMs, 'as long'];
      cell.append(element('small', {}, ratio < 1.05 ? 'About the same' : `${ratio.toFixed(1)} times ${words}`));
      return cell;
    });
    const details = detailsOf(id, outcome);
    return element('tr', {}, element('th', { scope: 'row' }, title, element('small', {}, details)), ...cells);
  });
  byId('rows').replaceChildren(...rows);
}

/** Returns a prover's line of the report. An error appears only as its code, because its message can name a signal. */
function reportLine([id, outcome]: [string, Timings | ZkraftError]): string {
  const details = detailsOf(id, outcome);
  const title = `${PROVERS[id]?.title}${details && ` (${details})`}`;
  if (outcome instanceof ZkraftError) {
    // These messages come from the driver, and are all that a reader of the report can learn about the fault.
    const isOfDriver = adapters.has(id) && ['prover_crashed', 'backend_unavailable'].includes(outcome.code);
    return `${title}: failed with ${outcome.code}${isOfDriver ? `: ${outcome.problem}` : ''}`;
  }
  const [first, later] = COLUMNS.map((column) => duration(timeOf(outcome, column) ?? 0));
  const times = `first proof ${first}, later proofs ${later} (median of ${outcome.proofs.length - 1})`;
  return `${title}: ${times}`;
}

/** Reads the form. Throws a coded error that quotes no file. */
async function readFiles() {
  const [zkey, wasm, json] = ['zkey', 'wasm', 'input'].map((name) => new FormData(form).get(name)) as [
    File,
    File,
    File,
  ];
  const read = (file: File, field: string) =>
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
  const counts = [plural(countConstraints(key), 'constraint'), plural(key.header.wires, 'wire')];
  return { files: { zkey, wasm, input }, size: `${counts.join(', ')}, key of ${formatBytes(zkey.size)}` };
}

async function run(signal: AbortSignal): Promise<void> {
  let wasHidden = document.hidden;
  document.onvisibilitychange = () => {
    wasHidden = true;
  };
  setStatus('Reading the files');
  const { files, size } = await readFiles();
  const snarkjs = await fetch('snarkjs.json', { signal })
    .then((response) => response.json())
    .catch(() => ({ version: '(unknown version)' }));
  const outcomes: Outcomes = new Map();
  adapters.clear();
  byId('size').replaceChildren(size);
  showTable(outcomes);
  byId('results').hidden = false;
  const provers = selectedProvers();
  const steps = LATER_PROOFS + 2;
  for (const [i, [prover, { title }]] of provers.entries()) {
    const outcome = await timeInFrame({ ...files, prover, laterProofs: LATER_PROOFS }, signal, (state) => {
      if ('adapter' in state) {
        adapters.set(prover, state.adapter);
        const step = state.shader === undefined ? '' : ` (compiling the shader ${state.shader})`;
        return setStatus(`${title}: proof 1, which can take minutes${step}`);
      }
      const done = 'proofs' in state ? state.proofs : steps - 1;
      progress.value = (i + done / steps) / provers.length;
      setStatus(done < steps - 1 ? `${title}: proof ${done + 1} of ${steps - 1}` : `${title}: verifying the proofs`);
    }).catch(ZkraftError.from);
    signal.throwIfAborted();
    if (outcome instanceof ZkraftError) showError(title, outcome);
    showTable(outcomes.set(prover, outcome));
  }
  const warning = 'The tab was hidden during the run, which can slow a prover.';
  report.value = [
    `zkraft ${ZKRAFT_VERSION} beside snarkjs ${snarkjs.version}, ${new Date().toISOString().slice(0, 10)}`,
    `Browser: ${navigator.userAgent}`,
    `Cores: ${navigator.hardwareConcurrency}`,
    `Circuit: ${size}`,
    ...[...outcomes].map(reportLine),
    ...(wasHidden ? [warning] : []),
  ].join('\n');
  byId('sharing').hidden = false;
  const hasFailed = [...outcomes.values()].some((outcome) => outcome instanceof ZkraftError);
  setStatus(
    `${hasFailed ? 'Finished with errors.' : 'Finished. All proofs are valid.'}${wasHidden ? ` ${warning}` : ''}`,
  );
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
};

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
