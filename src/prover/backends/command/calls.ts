/** The thread's side of the `command` backend. */
import { writeFileSync } from 'node:fs';
import { diskFailure } from '../../../common/node/index.ts';
import { encodeWtns, witnessValue } from '../../formats/index.ts';
import type { WitnessProvider } from '../../witness/provider.ts';
import { type OnStage, type ProofRequest, withWitness } from '../proof-steps.ts';

export const commandCalls = (witnesses: WitnessProvider) => ({
  /** Writes the witness to a new private file, and returns its public signals. */
  'save-witness': (call: ProofRequest & { readonly path: string }, onStage: OnStage) =>
    withWitness(witnesses, call, onStage, (witness) => {
      const wtns = encodeWtns(witness);
      try {
        writeFileSync(call.path, wtns, { mode: 0o600, flag: 'wx' });
      } catch (error) {
        throw diskFailure(error, call.path, 'storage_unavailable');
      } finally {
        wtns.fill(0);
      }
      const length = call.circuit.key.header.publics;
      return { publicSignals: Array.from({ length }, (_, i) => String(witnessValue(witness, i + 1))) };
    }),
});
