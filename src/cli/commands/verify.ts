/** `zkraft verify`: verifies a proof and reports the result through the command's output and exit code. */
import type { IntegerLike, ProofLike, VerificationKeyLike } from '../../prover/internal.ts';
import { defineCommand } from '../command.ts';
import { readJson } from '../inputs.ts';
import { ALLOW_INSECURE_KEY_OPTION, INSECURE_KEY_WARNING, JSON_OPTION, requiredOption } from '../options.ts';

export const verify = defineCommand(
  'verify',
  'Verify a proof (exit code 0: valid, 3: invalid, 2: malformed input)',
  (yargs) =>
    yargs
      .option('vkey', requiredOption('Verification key file, in snarkjs format'))
      .option('proof', requiredOption('Proof file (proof.json)'))
      .option('public', requiredOption('Public signals file (public.json)'))
      .option('allow-insecure-key', ALLOW_INSECURE_KEY_OPTION)
      .option('json', JSON_OPTION)
      .example('$0 verify --vkey verification_key.json --proof proof.json --public public.json', ''),
  async (argv, { terminal }) => {
    const { createVerifier } = await import('../../prover/verifier/node.ts');
    // These casts are safe, because the verifier validates the key, the proof and the public signals.
    const key = (await readJson(argv.vkey, 'vkey')) as VerificationKeyLike;
    const proof = (await readJson(argv.proof, 'proof')) as ProofLike;
    const signals = (await readJson(argv.public, 'public')) as IntegerLike[];
    const allowInsecureKey = argv['allow-insecure-key'];
    if (allowInsecureKey) terminal.warn(INSECURE_KEY_WARNING);
    const verifier = await createVerifier();
    try {
      const valid = await verifier.verify(key, proof, signals, { allowInsecureKey });
      terminal.result({ success: true, valid }, [valid ? 'The proof verifies.' : 'The proof does NOT verify.']);
      return valid ? 0 : 3;
    } finally {
      verifier.close();
    }
  },
);
