/** The process at one end of a transfer: a client, a validating gateway or a worker. Each runs the production code. */
import { mkdirSync, readFileSync } from 'node:fs';
import { ChannelCredentials } from '@grpc/grpc-js';
import { NODE_FILES } from '../../src/client/circuit-files.ts';
import { createClient } from '../../src/client/node.ts';
import { Transport } from '../../src/client/transport.ts';
import { upload } from '../../src/client/upload.ts';
import { VERSION } from '../../src/common/index.ts';
import { createLogger } from '../../src/common/logging/index.ts';
import { type ManifestFile, openDirectoryArtifacts, saveBlob } from '../../src/prover/internal.ts';
import { ANONYMOUS_OWNER, openStore, type StoreOptions } from '../../src/store/index.ts';
import { startWorker } from '../../src/worker/index.ts';
import { PrecomputedProver } from '../cluster/precomputed-prover.ts';
import { serve } from '../harness/child.ts';

/** The same for every step. `source` is the original file, and `target` a path that does not exist. */
export interface Transfer {
  readonly file: ManifestFile;
  readonly source: string;
  readonly target: string;
  readonly circuitId: string;
  readonly gateway: { readonly url: string };
  readonly store: Pick<StoreOptions, 'connectionString' | 's3'>;
  readonly coordinators: readonly string[];
  readonly worker: Readonly<Record<'name' | 'certFile' | 'keyFile' | 'caFile', string>>;
}

const ignore = (): void => {};

const methods = {
  async upload({ source, gateway }: Transfer): Promise<void> {
    const opened = await NODE_FILES.open(source, 'zkey');
    await upload(new Transport(gateway), opened, await NODE_FILES.digest(opened, ignore), {}, ignore);
  },
  async copy({ store, file, target }: Transfer): Promise<void> {
    mkdirSync(target);
    await (await openStore(store)).uploads.commit(ANONYMOUS_OWNER, file.digest, target);
  },
  export: ({ gateway, circuitId, file, target }: Transfer): Promise<void> =>
    saveBlob({ read: () => createClient(gateway).circuitFile(circuitId, 'zkey') }, file, target),
  /** Starts a worker, which preloads the circuit, and returns when the verified key is in its cache. */
  async download({ coordinators, worker, target, file }: Transfer): Promise<void> {
    const { name: id, caFile, keyFile, certFile } = worker;
    const credentials = ChannelCredentials.createSsl(
      readFileSync(caFile),
      readFileSync(keyFile),
      readFileSync(certFile),
    );
    const artifacts = await openDirectoryArtifacts(target);
    await new Promise<void>((resolve, reject) => {
      startWorker({
        id,
        coordinatorAddresses: coordinators,
        prover: new PrecomputedProver([], 1),
        artifacts,
        access: () => ({ credentials }),
        preloadCircuits: 1,
        memoryBytes: 2 ** 40,
        'worker.cache_bytes_max': 2 * file.bytes,
        loadCircuit: () => new Promise(() => resolve()),
        softwareVersion: VERSION,
        logger: createLogger({ level: 'warn', format: 'console', output: 'stderr' }),
      }).catch(reject);
    });
  },
  ready: ignore,
  close: ignore,
};
export type MoverMethods = typeof methods;
serve(methods);
