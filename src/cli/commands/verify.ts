/** `zkraft verify`: verifies proofs and reports the result through the command's output and exit code. */
import { join } from 'node:path';
import { plural, ZkraftError } from '../../common/index.ts';
import type { IntegerLike, ProofLike, VerificationKeyLike } from '../../prover/internal.ts';
import { defineCommand } from '../command.ts';
import { readJson } from '../inputs.ts';
import { ALLOW_INSECURE_KEY_OPTION, INSECURE_KEY_WARNING, JSON_OPTION, stringOption, usageError } from '../options.ts';
import { findSavedProofs, type SavedProof, savedKeyPath } from '../saved-proofs.ts';

const BATCH_PROOFS = 64;

export const verify = defineCommand(
  'verify [directory]',
  'Verify proofs (exit code 0: valid, 3: invalid, 2: malformed input)',
  (yargs) =>
    yargs
      .positional('directory', { type: 'string', describe: 'Directory that zkraft submit or zkraft prove wrote' })
      .option('vkey', stringOption("Verification key file, in snarkjs format [default: the directory's]"))
      .option('proof', stringOption('Proof file (proof.json), in place of a directory'))
      .option('public', stringOption('Public signals file (public.json), in place of a directory'))
      .option('allow-insecure-key', ALLOW_INSECURE_KEY_OPTION)
      .option('json', JSON_OPTION)
      .check(({ directory, vkey, proof, public: signals }) => {
        if (directory ? (proof ?? signals) === undefined : vkey && proof && signals) return true;
        throw usageError('specify either a directory, or --vkey, --proof and --public (see zkraft verify --help)');
      })
      .example('$0 verify proofs/TASK_ID', 'Verify your own proofs with the key that was saved beside them')
      .example('$0 verify received --vkey trusted.json', "Verify someone else's proofs with a key that you trust")
      .example('$0 verify --vkey verification_key.json --proof proof.json --public public.json', ''),
  async (argv, { terminal, signal }) => {
    const { directory = '' } = argv;
    const saved = directory === '' ? undefined : await findSavedProofs(directory);
    const keyPath = argv.vkey ?? savedKeyPath(directory);
    // The casts are safe, because the verifier validates the key, the proof and the public signals.
    const key = (await readJson(keyPath, 'vkey')) as VerificationKeyLike;
    const policy = { allowInsecureKey: argv['allow-insecure-key'] };
    if (policy.allowInsecureKey) terminal.warn(INSECURE_KEY_WARNING);
    if (argv.vkey === undefined) {
      terminal.note(`Using the key in ${keyPath}. If someone else wrote it, pass a key that you trust with --vkey.`);
    }
    const report = (valid: boolean, text: string, fields: object = {}): number => {
      terminal.result({ success: true, valid, ...(directory && { vkey: keyPath }), ...fields }, [text]);
      return valid ? 0 : 3;
    };
    const { createVerifier } = await import('../../prover/verifier/node.ts');
    const verifier = await createVerifier();
    try {
      if (saved === undefined) {
        const proof = (await readJson(argv.proof ?? join(directory, 'proof.json'), 'proof')) as ProofLike;
        const signals = (await readJson(argv.public ?? join(directory, 'public.json'), 'public')) as IntegerLike[];
        const valid = await verifier.verify(key, proof, signals, policy);
        return report(valid, valid ? 'The proof verifies.' : 'The proof does NOT verify.');
      }
      const progress = terminal.progress('Verifying');
      const counts = { proofs: 0, unproved: 0 };
      const batch: SavedProof[] = [];
      /** Verifies and empties the batch. Returns the place of its first invalid proof. */
      const firstInvalid = async (): Promise<string | undefined> => {
        const proofs = batch.splice(0);
        const [bad] = await verifier.verifyBatch(key, proofs, policy);
        if (bad?.error) throw malformed(`${proofs[bad.index]?.place}: ${bad.error.message}`);
        return bad && proofs[bad.index]?.place;
      };
      let invalid: string | undefined;
      for await (const entry of saved.results) {
        signal.throwIfAborted();
        progress.update(entry.fraction, 'verifying');
        counts[entry.proof === undefined ? 'unproved' : 'proofs'] += 1;
        if (entry.proof === undefined) continue;
        batch.push(entry);
        if (batch.length === BATCH_PROOFS) invalid = await firstInvalid();
        if (invalid !== undefined) break;
      }
      invalid ??= await firstInvalid();
      if (invalid !== undefined) return report(false, `The proof in ${invalid} does NOT verify.`, { invalid });
      if (counts.proofs === 0) throw malformed(`no result in ${directory} has a proof`);
      const missing = Math.max(0, saved.expected - counts.proofs - counts.unproved);
      const faults = [
        ...(counts.unproved > 0 ? [`has ${plural(counts.unproved, 'result')} without a proof`] : []),
        ...(missing > 0 ? [`is incomplete: it lacks ${missing} of ${saved.expected} results`] : []),
      ];
      const success = faults.length === 0;
      const but = success ? '' : `, but ${directory} ${faults.join(', and ')}`;
      report(true, `Verified ${plural(counts.proofs, 'proof')}${but}.`, { success, ...counts, missing });
      return success ? 0 : 1;
    } finally {
      verifier.close();
    }
  },
);

const malformed = (message: string) => new ZkraftError('file_invalid', message, { field: 'directory' });
