/** Connects the form in index.html to the steps in vote.ts, and explains their failures. */
import { Identity } from '@semaphore-protocol/identity';
import { BaseError, ContractFunctionRevertedError, HttpRequestError, TimeoutError } from 'viem';
import { prepare, prove, relay } from './vote.ts';

const form = document.querySelector('form') as HTMLFormElement;
const key = document.querySelector('#key') as HTMLInputElement;
const vote = document.querySelector('#vote') as HTMLButtonElement;
const cancel = document.querySelector('#cancel') as HTMLButtonElement;
const progress = document.querySelector('progress') as HTMLProgressElement;
const status = document.querySelector('#status') as HTMLElement;

/** By the code of a `ZkraftError`, or the name of the contract's error. */
const EXPLANATIONS: Record<string, string> = {
  leaf_not_found: 'This key does not belong to a member. It was never added to the group, or it has been removed.',
  tree_version_not_found: "The group has changed, and this site's copy is not up to date. Try again in a moment.",
  Semaphore__YouAreUsingTheSameNullifierTwice: 'You have already voted in this poll. The contract refused this vote.',
  Semaphore__MerkleTreeRootIsExpired: 'The group changed while you were voting. Try again.',
};

function explain(error: Error & { code?: string }): string {
  // viem wraps the original error in several others.
  const cause = (type: new (...args: never[]) => Error) =>
    error instanceof BaseError ? error.walk((inner) => inner instanceof type) : null;
  if (cause(HttpRequestError) ?? cause(TimeoutError))
    return 'The chain node does not answer. Check that it is running, and try again.';
  const refusal = cause(ContractFunctionRevertedError) as ContractFunctionRevertedError | null;
  const reason = refusal?.data?.errorName ?? (error instanceof BaseError ? error.shortMessage : error.message);
  return EXPLANATIONS[error.code ?? reason] ?? `The vote failed: ${reason}`;
}

function show(text: string, tone: 'busy' | 'plain' | 'good' | 'bad', fraction?: number): void {
  // A screen reader announces every assignment.
  if (status.textContent !== text) status.textContent = text;
  status.className = tone;
  progress.hidden = tone !== 'busy';
  if (fraction === undefined) progress.removeAttribute('value');
  else progress.value = fraction;
}

const report = (step: string, fraction?: number) => show(step, 'busy', fraction);

const prepared = await prepare(report).catch((error) => {
  show(`The page cannot start: ${error.message}. Reload it to try again.`, 'bad');
  throw error;
});

form.onsubmit = async (event) => {
  event.preventDefault();
  status.scrollIntoView({ block: 'center' });
  // `Identity.import` would accept any text, and derive a stranger's identity from it.
  if (!/^([\w+/]{4})+([\w+/]{2}==|[\w+/]{3}=)?$/.test(key.value.trim()))
    return show('This is not a private key. Paste only the text after the comma in members.csv.', 'bad');
  const controller = new AbortController();
  const { signal } = controller;
  cancel.onclick = () => controller.abort();
  [vote.disabled, cancel.disabled] = [true, false];
  try {
    const message = BigInt(new FormData(form).get('choice') as string);
    const proof = await prove(prepared, Identity.import(key.value.trim()), message, { signal, report });
    cancel.disabled = true;
    report('Sending your vote…');
    show(`The contract accepted your vote in block ${await relay(proof)}.`, 'good');
    form.reset();
  } catch (error) {
    if (signal.aborted) show('Cancelled. Your vote was not sent.', 'plain');
    else show(explain(error as Error), 'bad');
  } finally {
    [vote.disabled, cancel.disabled] = [false, true];
  }
};
vote.disabled = false;
show('Ready.', 'plain');
