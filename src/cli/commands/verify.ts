/** `zkraft verify`: verifies proofs with keys that the user chose, and prints and checks their public signals. */
import type { Circuit } from '../../client/index.ts';
import { plural } from '../../common/index.ts';
import { defineCommand } from '../framework/command.ts';
import { ALLOW_INSECURE_KEY_OPTION, INSECURE_KEY_WARNING, stringOption, usageError } from '../framework/options.ts';
import { connect, gatewayFlags } from '../shared/network/gateway-calls.ts';
import { circuitKeys, keyInFile, savedKeys, verifyEach } from '../shared/proofs/chosen-keys.ts';
import { PATHS_ARGUMENT, SavedProofs } from '../shared/proofs/saved-proofs.ts';
import type { CheckedSignals, NamedSignals } from '../shared/proofs/signal-checks.ts';

const ROOTS_SHOWN_MAX = 100;
const SIGNAL_LISTS_SHOWN_MAX = 5;

export const verify = defineCommand(
  'verify [paths..]',
  'Verify proofs (exit code 0: valid, 3: invalid, 2: malformed input)',
  (yargs) =>
    gatewayFlags(yargs)
      .positional('paths', PATHS_ARGUMENT)
      .option('vkey', stringOption('Trust this verification key file, in snarkjs format'))
      .option('circuit', stringOption("Trust the network's keys of this circuit, except retired ones"))
      .option('saved-keys', { type: 'boolean', describe: 'Trust the key beside each proof: only for your own files' })
      .option('root', stringOption('Root that every proof must have'))
      .option('external-hash', stringOption('External hash that every proof must have'))
      .option('expected-public-signals', stringOption('File with a JSON array (null: any), or an object by name'))
      .option('proof', stringOption('Proof file (proof.json), in place of paths'))
      .option('public', stringOption('Public signals file (public.json), in place of paths'))
      .option('allow-insecure-key', ALLOW_INSECURE_KEY_OPTION)
      .check(({ paths = [], proof, public: signals, vkey, circuit, 'saved-keys': usesSavedKeys }) => {
        const hasOneSource = paths.length > 0 ? (proof ?? signals) === undefined : proof && signals;
        if (!hasOneSource) throw usageError('specify either paths, or --proof and --public (see zkraft verify --help)');
        const choices = [vkey, circuit, usesSavedKeys].filter(Boolean).length;
        if (choices === 1) return true;
        throw usageError(
          'specify exactly one of --vkey FILE, --circuit ID and --saved-keys, because whoever chooses the key can forge proofs',
          'vkey',
          choices === 0
            ? 'name a key that you trust with --vkey or --circuit; only if you wrote these files yourself, add --saved-keys'
            : undefined,
        );
      })
      .example('$0 verify proofs --saved-keys', 'Verify your own proofs')
      .example(
        '$0 verify received --vkey trusted.json --root 0x1f --external-hash 1001',
        "Verify someone else's proofs with the key and the values that you trust",
      )
      .example('$0 verify received --circuit range --expected-public-signals expected.json', ''),
  async (argv, context) => {
    const { terminal, signal } = context;
    const { paths = [], vkey, circuit } = argv;
    const { signalChecker } = await import('../shared/proofs/signal-checks.ts');
    const checkSignals = await signalChecker(argv);
    const saved =
      paths.length > 0
        ? await SavedProofs.find(paths, signal)
        : SavedProofs.ofFiles(argv.proof as string, argv.public as string, signal);
    let keys = savedKeys();
    if (vkey !== undefined) keys = await keyInFile(vkey);
    if (circuit !== undefined) keys = await circuitKeys(circuit, { ...context, client: await connect(argv, signal) });
    const policy = { allowInsecureKey: argv['allow-insecure-key'] };
    if (policy.allowInsecureKey) terminal.warn(INSECURE_KEY_WARNING);
    const { createVerifier } = await import('../../prover/verifier/node.ts');
    const summary = new SignalSummary();
    const usedVersions = new Set<Circuit>();
    const report = (valid: boolean, lines: readonly string[], fields: object): void => {
      const used = keys.describe(usedVersions);
      for (const note of used.notes) terminal.note(note);
      const keyFields = (paths.length > 0 || vkey === undefined) && used.fields;
      terminal.result({ success: true, valid, ...keyFields, ...fields }, lines);
    };
    const progress = terminal.progress('Verifying');
    const verifier = await createVerifier();
    try {
      for await (const { proof, key } of verifyEach(saved.read(), keys, verifier, policy)) {
        const { place, fraction } = proof;
        progress.update(fraction, 'verifying');
        if (key === undefined) {
          if (proof.advice) terminal.note(`Note: ${proof.advice}.`);
          report(false, [`The proof in ${place} does NOT verify.`], paths.length > 0 ? { invalid: place } : {});
          return 3;
        }
        if (key.circuit) usedVersions.add(key.circuit);
        const checked = checkSignals(proof, key);
        const { signals, mismatch } = checked;
        if (mismatch) {
          const line = `The proof in ${place} is NOT for ${expectationOf(mismatch)}. Its public signals are:`;
          report(false, [line, ...signalLines(checked)], { invalid: place, mismatch, public_signals: signals });
          return 3;
        }
        summary.add(signals, checked.named);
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

function expectationOf({ signal, expected }: NonNullable<CheckedSignals['mismatch']>): string {
  if (signal === 'root') return `the root ${expected}`;
  if (signal === 'externalHash') return `the external hash ${expected}`;
  return typeof signal === 'number' ? `the value ${expected} at position ${signal}` : `${signal} = ${expected}`;
}

const signalLines = ({ signals, named = {} }: CheckedSignals): string[] =>
  Object.keys(named).length > 0
    ? Object.entries(named).map(([name, value]) => `  ${name} = ${value}`)
    : [`  public signals: ${signals.join(', ') || 'none'}`];

/** What the verified proofs have as public signals. Its size does not grow with their number. */
class SignalSummary {
  #count = 0;
  #first: CheckedSignals | undefined;
  /** The proofs that have a signal `root`, by its value. `absent` counts the sparse proofs that show that their key is not in the tree. */
  readonly #roots = new Map<string, { proofs: number; absent: number }>();
  /** The number of other proofs, by their joined signals. */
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
    const isAbsence = named?.key !== undefined && named.exists === '0';
    const { proofs, absent } = this.#roots.get(root) ?? { proofs: 0, absent: 0 };
    if (proofs === 0 && this.#roots.size === ROOTS_SHOWN_MAX) this.#unlisted += 1;
    else this.#roots.set(root, { proofs: proofs + 1, absent: absent + Number(isAbsence) });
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
    if (single) return signalLines(single);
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
