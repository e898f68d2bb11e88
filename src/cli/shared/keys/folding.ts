/** Adds folded points to a proving key, for `setup --fold` and `circuits set-key`. */
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Circuit } from '../../../client/index.ts';
import { diskFailure, plural, shellPath, type ZkraftError } from '../../../common/index.ts';
import type { FoldingEstimate } from '../../../prover/internal.ts';
import type { GatewayContext } from '../network/gateway-calls.ts';
import { checkNewKey, type KeyContext, plainPath, runOnKey } from './key-files.ts';

interface FoldFiles {
  readonly zkey: string;
  readonly r1cs: string;
  readonly out: string;
}

const loadProver = () => import('../../../prover/internal.ts');

function describeEstimate({ seconds, gain }: FoldingEstimate): string {
  const time = seconds < 120 ? plural(Math.ceil(seconds), 'second') : plural(Math.round(seconds / 60), 'minute');
  const factors = new Set(gain.map((factor) => factor.toFixed(2)));
  return `takes about ${time}, and should make proofs ${[...factors].join(' to ')} times as fast`;
}

/** Implements `setup --fold`. */
export async function foldFile({ zkey, r1cs, out }: FoldFiles, context: KeyContext): Promise<void> {
  const { terminal, threads } = context;
  await checkNewKey(out, context);
  const { estimateFolding, foldKey, openFile } = await loadProver();
  const plain = { zkey: await plainPath(zkey, 'zkey', context), r1cs: await plainPath(r1cs, 'r1cs', context) };
  // Report a missing key before the estimate.
  openFile(plain.zkey, 'zkey');
  const estimate = await runOnKey({ r1cs }, context, async () => estimateFolding(plain.r1cs, threads));
  terminal.note(`Folding ${describeEstimate(estimate)}`);
  await runOnKey({ zkey, r1cs }, context, (options) => foldKey({ ...plain, out }, options));
  terminal.result({ success: true, out, estimated_gain: estimate.gain }, [
    `Wrote ${out}. It has the same verification key and setup status as ${zkey}.`,
  ]);
}

/**
 * Calls `register` with the path of a new key for `circuit`. `zkey` is the file that the user named, and `plain` is its
 * unpacked form. If the circuit is built in and folding is quick, the path is that of a folded copy. Folding is
 * deterministic, so an interrupted upload of the copy can be resumed.
 */
export async function registerFolded(
  circuit: Circuit,
  {
    zkey,
    plain,
    ptau,
    stage,
  }: { readonly zkey: string; readonly plain: string; readonly ptau: string; readonly stage: boolean | undefined },
  context: GatewayContext,
  register: (zkey: string) => Promise<unknown>,
): Promise<void> {
  const { client, terminal } = context;
  const { estimateFolding, foldKey, openFile, openZkey } = await loadProver();
  if (circuit.files.r1cs === undefined || openZkey(openFile(plain, 'zkey')).isFolded) {
    await register(plain);
    return;
  }
  const { circuit_id: id, circuit_version: version } = circuit;
  let advice = 'can make proofs faster';
  if (circuit.built_in) {
    const directory = await mkdtemp(join(tmpdir(), 'zkraft-fold-'));
    try {
      const r1cs = join(directory, 'circuit.r1cs');
      const out = join(directory, 'folded.zkey');
      await writeFile(r1cs, client.circuitFile(id, 'r1cs', version)).catch((error: unknown) => {
        throw diskFailure(error, r1cs, 'file_invalid');
      });
      const estimate = estimateFolding(r1cs);
      advice = describeEstimate(estimate);
      if (estimate.isQuick) {
        terminal.note(`Folding the key, which ${advice}`);
        const path = await runOnKey({ zkey }, context, (options) => foldKey({ zkey: plain, r1cs, out }, options)).then(
          () => out,
          // The gateway explains what is wrong with a key.
          (error: ZkraftError) =>
            ['zkey_invalid', 'key_refused'].includes(error.code) ? plain : Promise.reject(error),
        );
        await register(path);
        return;
      }
    } finally {
      await rm(directory, { recursive: true, force: true });
    }
  }
  await register(plain);
  terminal.note([
    '',
    `The key is not folded. Folding keeps the verification key, and ${advice}. To fold the key, run:`,
    `  zkraft circuits export ${id} --circuit-version ${version.slice(0, 8)} --out ${id}-export`,
    `  zkraft setup --fold ${shellPath(zkey)} --r1cs ${id}-export/circuit.r1cs --out ${id}-folded.zkey`,
    `  zkraft circuits set-key ${id} --zkey ${id}-folded.zkey --ptau ${shellPath(ptau)}${stage ? ' --stage' : ''}`,
  ]);
}
