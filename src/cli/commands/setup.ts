/** `zkraft setup`: generates the keys of built-in circuits, or of a circom source file. */
import { existsSync } from 'node:fs';
import { mkdir, writeFile } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import type { CommandModule } from 'yargs';
import { ZkraftError } from '../../common/index.ts';
import type { ArtifactStore } from '../../prover/index.ts';
import { parseDepths, writeJson, writeOut } from '../inputs.ts';
import { JSON_OPTION, settingsFlags, settingsOf, stringOption } from '../options.ts';
import { type CommandContext, run } from '../run.ts';

interface Args {
  readonly json: boolean;
  readonly depth?: string;
  readonly circuit?: string;
  readonly circom?: string;
  readonly include?: readonly string[];
  readonly out?: string;
  readonly ptau?: string;
  readonly publish: boolean;
}

export const setup: CommandModule<object, Args> = {
  command: 'setup',
  describe: 'Generate the keys of a built-in circuit or your own circuit',
  builder: (yargs) =>
    settingsFlags(yargs, ['data', 'database'])
      .option('depth', {
        type: 'string',
        requiresArg: true,
        describe: 'Tree depth of the inclusion circuit, or a list such as 8,16,20,32',
      })
      .option('circuit', stringOption('Built-in circuit or a list of them, such as merkle-20 or merkle-append-20-256'))
      .option('ptau', {
        type: 'string',
        requiresArg: true,
        describe: 'Powers-of-tau (.ptau) file from a ceremony. By default, all setup secrets are generated locally',
      })
      .option('publish', {
        type: 'boolean',
        default: false,
        describe: 'Also store the keys in the database for gateways, coordinators and workers',
      })
      .option('circom', stringOption('Compile this circom file and generate development keys for it'))
      .option('include', {
        ...stringOption('Directory in which --circom looks for included files (repeatable)'),
        alias: 'l',
        array: true,
        implies: 'circom',
      })
      .option('out', stringOption('Directory for the files that --circom generates'))
      .option('json', JSON_OPTION)
      .example('$0 setup --depth 20', 'Generate keys without a ceremony and store them in ./.zkraft/artifacts')
      .example('$0 setup --circuit merkle-append-20-256,merkle-update-20-4', 'Generate keys for tree transition proofs')
      .example('$0 setup --circom range.circom --out keys', 'Includes can come from circomlib and ./node_modules')
      .example(
        'DATABASE_URL=postgres://... $0 setup --depth 8,16 --publish',
        'Generate keys and publish them to a cluster',
      ),
  handler: (argv) =>
    run(argv.json, async ({ terminal, signal }) => {
      if (argv.circom !== undefined) return await setUpSource(argv.circom, argv, { terminal, signal });
      if ((argv.depth ?? argv.circuit) === undefined || argv.out !== undefined) throw usageError();
      const config = settingsOf(argv as unknown as Record<string, unknown>);
      const depths = argv.depth === undefined ? [] : parseDepths(argv.depth, 'depth');
      const dir = resolve(config.get('data.dir'), 'artifacts');
      const { merkleCircuitId, openDirectoryArtifacts, publishCircuit, requireBuiltInCircuit, setUpCircuit } =
        await import('../../prover/index.ts');
      const named = argv.circuit?.split(',').map((id) => requireBuiltInCircuit(id.trim(), 'circuit').circuitId) ?? [];
      const circuitIds = new Set([...depths.map(merkleCircuitId), ...named]);
      const local = await openDirectoryArtifacts(dir);
      const store = argv.publish
        ? await (await import('../../launch/database.ts')).openConfiguredStore(config)
        : undefined;
      const progress = terminal.progress('Keys');
      try {
        const circuits = [];
        for (const circuitId of circuitIds) {
          if (argv.ptau !== undefined) {
            await checkNoExistingKeys(local, circuitId, `in ${dir}; choose another --data-dir`);
            if (store)
              await checkNoExistingKeys(store.artifacts, circuitId, 'in the database; omit --ptau to use them');
          }
          // Reuse the cluster's published keys instead of generating different ones.
          if (store && (await store.artifacts.circuits.find(circuitId)))
            await publishCircuit(store.artifacts, local, circuitId);
          const circuit = await setUpCircuit({
            circuitId,
            artifacts: local,
            signal,
            ...(argv.ptau === undefined ? {} : { ptauPath: argv.ptau }),
            onProgress: (stage, fraction) => progress.update(fraction, `${circuitId}: ${stage}`),
          });
          const pinned = store ? await publishCircuit(local, store.artifacts, circuit.circuitId) : circuit;
          // Accept a match with any published version, because after a key rotation the local keys belong to an earlier
          // version.
          if (store && !(await store.artifacts.circuits.findVersion(undefined, circuit.circuitId, circuit.digest))) {
            throw new ZkraftError(
              'already_set_up',
              `the database has other keys for ${circuit.circuitId}, so the keys in ${dir} were not published; use another ` +
                '--data-dir to download the published keys, or replace them with zkraft circuits set-key',
              { field: 'publish' },
            );
          }
          circuits.push({
            circuit_id: circuit.circuitId,
            digest: circuit.digest,
            trusted_setup: circuit.manifest.trustedSetup,
            constraints: circuit.manifest.constraints,
            made: circuit.created,
            published: store !== undefined,
            ...(pinned.digest !== circuit.digest && { replaced_by: pinned.digest }),
          });
        }
        progress.stop();
        terminal.result({ success: true, artifacts: dir, circuits }, [
          ...circuits.map(
            (c) =>
              `${c.circuit_id}  ${c.trusted_setup}  ${c.constraints} constraints  ${c.digest.slice(0, 16)}  ${c.made ? 'generated' : 'already present'}${c.published ? ', published' : ''}${c.replaced_by ? `; the network's default version is ${c.replaced_by.slice(0, 16)}` : ''}`,
          ),
          `The keys are stored in ${join(dir)}.`,
        ]);
        return 0;
      } finally {
        progress.stop();
        await store?.close();
      }
    }),
};

const usageError = (): ZkraftError =>
  new ZkraftError(
    'usage',
    'specify either --depth or --circuit, optionally with --ptau and --publish, or --circom with --out',
  );

/** Compiles a circom file, runs a single-party setup and writes the results to `--out`. */
async function setUpSource(
  file: string,
  { out, include = [], depth, circuit, ptau, publish }: Args,
  { terminal, signal }: CommandContext,
): Promise<number> {
  if (out === undefined || (depth ?? circuit ?? ptau) !== undefined || publish) throw usageError();
  const files = {
    r1cs: resolve(out, 'circuit.r1cs'),
    wasm: resolve(out, 'circuit.wasm'),
    zkey: resolve(out, 'circuit.zkey'),
    verification_key: resolve(out, 'verification_key.json'),
  };
  if (existsSync(files.zkey)) {
    const message = `${files.zkey} already exists; choose another --out, or delete the key if no verifier depends on it`;
    throw new ZkraftError('already_set_up', message, { field: 'out' });
  }
  const { compileCircuit, singlePartySetup } = await import('../../prover/index.ts');
  const progress = terminal.progress('Keys');
  try {
    progress.update(0, 'compile');
    const { r1cs, wasm } = await compileCircuit({ file, includePaths: [...include, 'node_modules'] }, { signal });
    const { zkey, verificationKey } = await singlePartySetup(r1cs, {
      signal,
      onProgress: ({ stage, done, total }) => progress.update(total && done / total, stage),
    });
    await writeOut(out, async (directory) => {
      await mkdir(directory, { recursive: true });
      await writeFile(files.r1cs, r1cs);
      await writeFile(files.wasm, wasm);
      await writeJson(files.verification_key, verificationKey);
      await writeFile(files.zkey, zkey);
    });
  } finally {
    progress.stop();
  }
  terminal.result({ success: true, trusted_setup: 'single-party', files }, [
    ...Object.values(files).map((path) => `Wrote ${path}`),
    'Use these keys only for development: the machine that runs a single-party setup could forge proofs.',
  ]);
  return 0;
}

/**
 * Throws `already_set_up` if the circuit already has keys. This check applies to `--ptau`, where reusing existing keys
 * would silently ignore the ceremony file.
 */
async function checkNoExistingKeys(store: ArtifactStore, circuitId: string, location: string): Promise<void> {
  const circuit = await store.circuits.find(circuitId);
  if (!circuit) return;
  throw new ZkraftError(
    'already_set_up',
    `${circuit.circuitId} already has keys ${location} (setup never replaces keys; zkraft circuits set-key rotates the key of a network)`,
    { field: 'ptau' },
  );
}
