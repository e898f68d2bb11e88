/** `zkraft verify`: verifies proofs, prints their public signals and compares them with the expected values. */
import { parseElement, plural, ZkraftError } from '../../common/index.ts';
import type { VerificationKeyLike } from '../../prover/internal.ts';
import type { ProofVerifier } from '../../prover/verifier/node.ts';
import { defineCommand } from '../framework/command.ts';
import { readJson } from '../framework/inputs.ts';
import {
  ALLOW_INSECURE_KEY_OPTION,
  INSECURE_KEY_WARNING,
  JSON_OPTION,
  stringOption,
  usageError,
} from '../framework/options.ts';
import {
  PATHS_ARGUMENT,
  printable,
  readSavedKey,
  type SavedProof,
  SavedProofs,
} from '../shared/proofs/saved-proofs.ts';

const BATCH_PROOFS = 64;
const ROOTS_SHOWN_MAX = 100;
const SIGNAL_LISTS_SHOWN_MAX = 5;

/** The flag that gives the expected value of each public signal of a Merkle circuit. */
const SIGNAL_FLAGS = { root: 'root', externalHash: 'external-hash' } as const;

export const verify = defineCommand(
  'verify [paths..]',
  'Verify proofs (exit code 0: valid, 3: invalid, 2: malformed input)',
  (yargs) =>
    yargs
      .positional('paths', PATHS_ARGUMENT)
      .option('vkey', stringOption('Verification key file, in snarkjs format [default: the one saved with each proof]'))
      .option('root', stringOption('Root that every Merkle proof must have'))
      .option('external-hash', stringOption('External hash that every Merkle proof must have'))
      .option('proof', stringOption('Proof file (proof.json), in place of paths'))
      .option('public', stringOption('Public signals file (public.json), in place of paths'))
      .option('allow-insecure-key', ALLOW_INSECURE_KEY_OPTION)
      .option('json', JSON_OPTION)
      .check(({ paths = [], vkey, proof, public: signals }) => {
        if (paths.length > 0 ? (proof ?? signals) === undefined : vkey && proof && signals) return true;
        throw usageError('specify either paths, or --vkey, --proof and --public (see zkraft verify --help)');
      })
      .example('$0 verify proofs', 'Verify your own proofs with the keys that were saved beside them')
      .example(
        '$0 verify received --vkey trusted.json --root 0x1f --external-hash 1001',
        "Verify someone else's Merkle proofs with the key and the values that you trust",
      )
      .example('$0 verify --vkey verification_key.json --proof proof.json --public public.json', ''),
  async (argv, { terminal, signal }) => {
    const { paths = [], vkey } = argv;
    const expected = new Map<string, string>();
    for (const [name, flag] of Object.entries(SIGNAL_FLAGS)) {
      if (argv[flag] !== undefined) expected.set(name, String(parseElement(argv[flag], `--${flag}`, 'usage')));
    }
    // The key of the current batch. It is kept, because a saved key can be part of a bundle of many megabytes.
    let key = vkey === undefined ? undefined : { path: vkey, json: await readJson(vkey, 'vkey') };
    const saved =
      paths.length > 0
        ? await SavedProofs.find(paths, signal)
        : SavedProofs.ofFiles(argv.proof as string, argv.public as string, signal);
    const policy = { allowInsecureKey: argv['allow-insecure-key'] };
    if (policy.allowInsecureKey) terminal.warn(INSECURE_KEY_WARNING);
    const { createVerifier } = await import('../../prover/verifier/node.ts');
    const { builtInCircuit, parsePublicSignals } = await import('../../prover/internal.ts');
    const layouts = ['merkle-2', 'merkle-sparse-2'].map((id) => builtInCircuit(id)?.publicSignals ?? []);
    const summary = new SignalSummary();
    let hasSeveralKeys = false;
    const report = (valid: boolean, lines: readonly string[], fields: object): void => {
      if (vkey === undefined) {
        const used = hasSeveralKeys ? 'the key that was saved with each proof' : `the key in ${key?.path}`;
        terminal.note(printable(`Using ${used}. If someone else wrote it, pass a key that you trust with --vkey.`));
      }
      const keyField = paths.length > 0 && { vkey: hasSeveralKeys ? null : key?.path };
      terminal.result({ success: true, valid, ...keyField, ...fields }, lines.map(printable));
    };
    const progress = terminal.progress('Verifying');
    const verifier = await createVerifier();
    try {
      for await (const batch of batchesOf(saved, vkey === undefined)) {
        const { keyPath, fraction } = batch[0] as SavedProof;
        progress.update(fraction, 'verifying');
        if (vkey === undefined && keyPath !== key?.path) {
          hasSeveralKeys = key !== undefined;
          key = { path: keyPath, json: await readSavedKey(keyPath) };
        }
        const invalid = await firstInvalid(verifier, key?.json, batch, policy);
        if (invalid !== undefined) {
          report(false, [`The proof in ${invalid} does NOT verify.`], paths.length > 0 ? { invalid } : {});
          return 3;
        }
        for (const proof of batch) {
          // The verifier has checked that the number of signals is that of the key.
          const signals = parsePublicSignals(proof.publicSignals ?? []);
          const named = merkleSignals(signals, proof, layouts, expected.size > 0);
          for (const [name, value] of expected) {
            if (named?.[name] === value) continue;
            const flag = SIGNAL_FLAGS[name as keyof typeof SIGNAL_FLAGS];
            if (named === undefined) throw notMerkle(proof.place, flag);
            const mismatch = { signal: name, expected: value, actual: named[name] };
            const noun = flag.replace('-', ' ');
            const line = `The proof in ${proof.place} is NOT for the ${noun} ${value}. Its public signals are:`;
            report(false, [line, ...namedLines(named)], { invalid: proof.place, mismatch, public_signals: signals });
            return 3;
          }
          summary.add(signals, named);
        }
      }
    } finally {
      verifier.close();
    }
    const { counts, lack, skipped } = saved;
    const success = lack === undefined;
    const verified = `Verified ${plural(counts.proofs, 'proof')}${success ? '' : `, but ${lack}`}.`;
    const headline = success && counts.proofs === 1 ? 'The proof verifies.' : verified;
    const fields = { success, ...counts, ...summary.toJSON(), ...(skipped.count > 0 && { skipped }) };
    report(true, [headline, ...summary.lines(), ...saved.skippedLines], fields);
    return success ? 0 : 1;
  },
);

/** Groups consecutive proofs that can be verified together. */
async function* batchesOf(saved: SavedProofs, usesSavedKeys: boolean): AsyncGenerator<SavedProof[]> {
  const batch: SavedProof[] = [];
  for await (const proof of saved.read()) {
    const hasOtherKey = usesSavedKeys && batch.length > 0 && proof.keyPath !== batch[0]?.keyPath;
    if (hasOtherKey || batch.length === BATCH_PROOFS) yield batch.splice(0);
    batch.push(proof);
  }
  yield batch;
}

/** Returns the place of the first invalid proof. Rejects if that proof is malformed. */
async function firstInvalid(
  verifier: ProofVerifier,
  key: unknown,
  batch: readonly SavedProof[],
  policy: { readonly allowInsecureKey: boolean },
) {
  // The cast is safe, because the verifier validates the key.
  const [bad] = await verifier.verifyBatch(key as VerificationKeyLike, batch, policy);
  const place = bad && batch[bad.index]?.place;
  if (bad?.error === undefined) return place;
  throw new ZkraftError(bad.error.code, printable(`${place}: ${bad.error.message}`), { field: bad.error.field });
}

type NamedSignals = Readonly<Record<string, string>>;

/**
 * Names the public signals of a verified membership or sparse proof. Returns undefined for a proof of another circuit.
 *
 * A key does not name its circuit, and the files are not trusted. So only the number of signals, which the key fixes,
 * selects their names. The circuit in the files can only rule the names out. If the files name no circuit, the signals
 * are named only if the user expects a Merkle proof.
 */
function merkleSignals(
  signals: readonly string[],
  { circuitId }: SavedProof,
  layouts: readonly (readonly string[])[],
  expectsMerkle: boolean,
): NamedSignals | undefined {
  const isMerkle =
    circuitId === undefined
      ? expectsMerkle
      : typeof circuitId === 'string' && /^merkle((-sparse)?-\d+)?$/.test(circuitId);
  const names = isMerkle ? layouts.find(({ length }) => length === signals.length) : undefined;
  return names && Object.fromEntries(names.map((name, i) => [name, signals[i] as string]));
}

const notMerkle = (place: string, flag: string) =>
  usageError(
    printable(
      `--${flag} applies only to the circuits merkle-DEPTH and merkle-sparse-DEPTH, but the proof in ${place} is of another circuit`,
    ),
    flag,
    `omit --${flag}, and compare the public signals that the command prints`,
  );

const namedLines = (named: NamedSignals): string[] =>
  Object.entries(named).map(([name, value]) => `  ${name} = ${value}`);

/** What the verified proofs have as public signals. Its size does not grow with their number. */
class SignalSummary {
  #count = 0;
  #first: { readonly signals: readonly string[]; readonly named: NamedSignals | undefined } | undefined;
  /** The Merkle proofs by root. `absent` counts the sparse proofs that show that their key is not in the tree. */
  readonly #roots = new Map<string, { proofs: number; absent: number }>();
  /** The number of proofs of other circuits, by their joined signals. */
  readonly #lists = new Map<string, number>();
  /** The number of proofs for which those maps had no room. */
  #unlisted = 0;

  add(signals: readonly string[], named: NamedSignals | undefined): void {
    this.#count += 1;
    this.#first ??= { signals, named };
    const root = named?.root;
    if (root === undefined) {
      const list = signals.join(', ');
      const count = this.#lists.get(list) ?? 0;
      if (count === 0 && this.#lists.size === SIGNAL_LISTS_SHOWN_MAX) this.#unlisted += 1;
      else this.#lists.set(list, count + 1);
      return;
    }
    const { proofs, absent } = this.#roots.get(root) ?? { proofs: 0, absent: 0 };
    if (proofs === 0 && this.#roots.size === ROOTS_SHOWN_MAX) this.#unlisted += 1;
    else this.#roots.set(root, { proofs: proofs + 1, absent: absent + Number(named?.exists === '0') });
  }

  toJSON(): object {
    const single = this.#count === 1 ? this.#first : undefined;
    const roots = [...this.#roots].map(([root, { proofs, absent }]) => ({
      root,
      proofs,
      ...(absent > 0 && { absent }),
    }));
    if (single) return { public_signals: single.signals, named_public_signals: single.named, roots };
    const others = [...this.#lists].map(([list, proofs]) => ({ public_signals: list.match(/\d+/g) ?? [], proofs }));
    return { roots, others, unlisted: this.#unlisted };
  }

  lines(): string[] {
    const single = this.#count === 1 ? this.#first : undefined;
    if (single?.named) return namedLines(single.named);
    if (single) return [`  public signals: ${single.signals.join(', ') || 'none'}`];
    const absence = (count: number) => (count === 0 ? '' : ` (${count} of an absent key)`);
    return [
      ...[...this.#roots].map(
        ([root, { proofs, absent }]) => `  ${plural(proofs, 'proof')}${absence(absent)} for the root ${root}`,
      ),
      ...[...this.#lists].map(
        ([list, proofs]) => `  ${plural(proofs, 'proof')} with the public signals: ${list || 'none'}`,
      ),
      ...(this.#unlisted > 0 ? [`  ${plural(this.#unlisted, 'proof')} with other roots or public signals`] : []),
    ];
  }
}
