/** The prover's configuration and key store for the commands that prove without a network. */
import { resolve } from 'node:path';
import type { ArtifactStore, BackendChoice, ProverConfig } from '../../../prover/internal.ts';
import { parseThreads } from '../../framework/numbers.ts';
import { settingsOf } from '../../framework/options.ts';
import type { Terminal } from '../../framework/terminal.ts';

export function proverConfig(
  argv: { readonly backend?: BackendChoice | undefined; readonly threads?: string | number | undefined },
  terminal: Terminal,
): ProverConfig {
  const settings = settingsOf(argv);
  return {
    backend: argv.backend ?? settings.get('zkp.backend'),
    command: settings.get('zkp.command'),
    kernel: settings.get('zkp.kernel'),
    rewriteCalculators: settings.get('zkp.rewrite_calculators'),
    gpuAdapter: settings.get('zkp.gpu_adapter'),
    gpuMemoryBytesMax: settings.get('zkp.gpu_memory_mb') * 2 ** 20,
    forceGpu: true,
    cacheDir: resolve(settings.get('data.dir'), 'prover-cache'),
    onWarning: (message) => terminal.warn(message),
    threads: parseThreads(argv.threads),
  };
}

export const artifactsDir = (argv: object): string => resolve(settingsOf(argv).get('data.dir'), 'artifacts');

/** Opens the store of keys in the data directory, and creates it if necessary. */
export async function localArtifacts(argv: object): Promise<ArtifactStore> {
  const { openDirectoryArtifacts } = await import('../../../prover/internal.ts');
  return await openDirectoryArtifacts(artifactsDir(argv));
}

/** Like `localArtifacts`, but for a command that only reads keys, which must leave the directory as it is. */
export async function existingArtifacts(argv: object): Promise<ArtifactStore> {
  const { readDirectoryArtifacts } = await import('../../../prover/internal.ts');
  return readDirectoryArtifacts(artifactsDir(argv));
}
