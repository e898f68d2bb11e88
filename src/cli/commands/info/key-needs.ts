/** `zkraft info FILE.zkey`: says how much memory and disk a circuit needs, from its key's header and its calculator. */
import { formatBytes, plural, ZkraftError } from '../../../common/index.ts';
import type { CommandContext } from '../../framework/run.ts';
import { facts } from '../../framework/terminal.ts';
import { plainPath } from '../../shared/keys/key-files.ts';

/** Size of a prepared powers-of-tau file for each row of its domain: 12 points in G1 and 3 in G2. */
const PTAU_ROW_BYTES = 12 * 64 + 3 * 128;
const WEBASSEMBLY_BYTES = 2 ** 32;

/** Prints the needs, and resolves to the exit code: 1 if a network would refuse the key, whatever its settings. */
export async function describeKey(zkey: string, wasm: string | undefined, context: CommandContext): Promise<number> {
  const prover = await import('../../../prover/internal.ts');
  const paths = {
    zkey: await plainPath(zkey, 'zkey', context),
    wasm: wasm && (await plainPath(wasm, 'wasm', context)),
  };
  const key = prover.openZkey(prover.openFile(paths.zkey, 'zkey'));
  const { wires, publics, domainSize } = key.header;
  const code = paths.wasm === undefined ? undefined : prover.readCalculator(prover.openFile(paths.wasm, 'wasm'));
  const calculator = code
    ? { memoryBytes: prover.calculatorMemoryBytes(code), fileBytes: code.length }
    : { memoryBytes: Math.min(prover.estimateWitnessBytes(wires, 0), WEBASSEMBLY_BYTES), fileBytes: 0 };
  let needs: ReturnType<typeof prover.circuitNeeds> | undefined;
  let problem: string | undefined;
  try {
    needs = prover.circuitNeeds(key, calculator);
    prover.precheckCircuit({ circuitId: 'key', paths });
  } catch (thrown) {
    const { code, field, message } = ZkraftError.from(thrown);
    if (code === 'circuit_too_large' || code === 'key_refused') problem = message;
    // Only a registration needs the list of the public inputs.
    else if (field !== 'public_inputs') throw thrown;
  }
  const fileBytes = key.file.length + calculator.fileBytes;
  const ptauBytes = PTAU_ROW_BYTES * domainSize;
  const validation = needs?.validationBytes;
  const size = formatBytes;
  const estimateNote = code ? '' : ' (an estimate; pass --wasm FILE for the real figure)';
  context.terminal.result(
    {
      success: problem === undefined,
      problem,
      wires,
      public_signals: publics,
      domain_size: domainSize,
      file_bytes: fileBytes,
      ptau_bytes: ptauBytes,
      calculator_bytes: calculator.memoryBytes,
      calculator_estimated: code === undefined,
      fits_webassembly: needs?.fitsWebAssembly ?? false,
      uses_folded_points: needs?.usesFoldedPoints,
      key_bytes: needs?.keyBytes,
      proof_bytes: needs?.proofBytes,
      proving_bytes: needs?.provingBytes,
      validation_bytes: validation && {
        without_sample: validation.withoutSample,
        with_sample: validation.withSample,
        with_ptau: validation.withPtau,
      },
    },
    facts({
      Circuit: `${plural(wires, 'wire')}, ${plural(publics, 'public signal')}, a domain of 2^${Math.log2(domainSize)}`,
      Provable: problem
        ? `no: ${problem}`
        : needs?.fitsWebAssembly
          ? 'yes'
          : `only with the command backend, because a proof exceeds WebAssembly's ${size(WEBASSEMBLY_BYTES)}`,
      'Folded points':
        key.isFolded && needs?.usesFoldedPoints === false ? 'unused, because they do not fit in memory' : undefined,
      Calculator: `${size(calculator.memoryBytes)} of memory${estimateNote}`,
      Proving:
        needs &&
        `up to ${size(needs.provingBytes)} of memory, locally or on a worker: ` +
          `${size(needs.keyBytes)} for the key and ${size(needs.proofBytes)} for each proof`,
      Validation:
        validation &&
        `${size(validation.withoutSample)} of memory (circuits.validation_memory_bytes_max); ` +
          `${size(validation.withSample)} with a sample, ${size(validation.withPtau)} with a ptau file`,
      Disk: `${size(fileBytes)} of storage quota, and as much in a gateway's TMPDIR and in each worker's cache (worker.cache_bytes_max)`,
      Ceremony: `its ptau file adds ${size(ptauBytes)} to the quota and to TMPDIR; the r1cs file adds its own size`,
    }),
  );
  return problem === undefined ? 0 : 1;
}
