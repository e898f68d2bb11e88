/** Finds the mistakes in a registration that `circuits add` and `circuits set-key` can report before they hash or upload a key. */
import type { Circuit, NewCircuit } from '../../../client/index.ts';
import { formatBytes, isPackedKind, readDeclarations } from '../../../common/index.ts';
import { plainPath } from '../../shared/keys/key-files.ts';
import type { GatewayContext } from '../../shared/network/gateway-calls.ts';

const FILES = ['wasm', 'r1cs', 'zkey', 'ptau'] as const;

/** A registration whose files are given as paths. */
export type LocalCircuit = NewCircuit & {
  readonly [Name in (typeof FILES)[number] | 'sym']?: string | undefined;
} & { readonly sample_witness?: Uint8Array | undefined };

/**
 * Rejects with the error that the network would give, as far as the files' headers, the calculator and the network's limits
 * can tell. Returns the registration with unpacked files. If the key replaces that of a version, `base` is that version.
 */
export async function checkRegistration(
  given: LocalCircuit,
  context: GatewayContext,
  base?: Circuit,
): Promise<LocalCircuit> {
  const { client, terminal } = context;
  const { circuit_id: circuitId, sym, sample_input, sample_witness, public_inputs } = given;
  const request = { circuit_id: circuitId, timeout: given.timeout, replaces_key: base !== undefined };
  const { openFile, parseManifest, precheckCircuit } = await import('../../../prover/internal.ts');
  // Unpacking a large key takes minutes, so first report what does not depend on the files.
  await client.checkRegistration({ ...request, files: {} });
  const paths: { zkey: string; wasm?: string; r1cs?: string; ptau?: string } = { zkey: given.zkey };
  for (const name of FILES) {
    const path = given[name];
    if (path !== undefined) paths[name] = isPackedKind(name) ? await plainPath(path, name, context) : path;
  }
  // An empty file is reported below, with its format.
  const sizes = Object.entries(paths).map(([name, path]) => [name, { bytes: openFile(path, name).length || 1 }]);
  const limits = await client.checkRegistration({ ...request, files: Object.fromEntries(sizes) });

  const { readManifest } = await import('../../shared/keys/key-publishing.ts');
  const manifest = base && (await readManifest(client.circuitFile(circuitId, 'manifest', base.circuit_version)));
  const declarations = sym === undefined ? given.signal_declarations : await readSym(sym, paths.wasm === undefined);
  const { provingBytes } = precheckCircuit({
    circuitId,
    paths,
    base: manifest && parseManifest(manifest),
    publicInputNames: public_inputs,
    declarations,
    sampleInput: sample_input,
    sampleWitness: sample_witness,
    witnessWiresMax: limits.witness_wires_max,
    memoryBytesMax: limits.validation_memory_bytes_max,
  });
  const offeredBytes = limits.worker_memory_bytes;
  if (offeredBytes !== undefined && offeredBytes < provingBytes) {
    const [needed, offered] = [provingBytes, offeredBytes].map(formatBytes);
    terminal.warn(
      `a worker needs about ${needed} of memory for this circuit, but the largest offers ${offered}, so its tasks may wait; add a larger worker or raise worker.memory_mb`,
    );
  }
  return { ...given, ...paths, sym: undefined, signal_declarations: declarations };
}

async function readSym(path: string, checksOrder: boolean): Promise<string[]> {
  const { openFile, readRange } = await import('../../../prover/internal.ts');
  const file = openFile(path, 'sym');
  const read = async (start: number, end: number) => readRange(file, { offset: start, length: end - start });
  return await readDeclarations({ bytes: file.length, read }, () => {}, checksOrder);
}
