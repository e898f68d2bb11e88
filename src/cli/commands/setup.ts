/** `zkraft setup`: generates the keys of built-in circuits, or of a circom source file or constraint system. */

import { existsSync } from 'node:fs';
import type { Argv } from 'yargs';
import { checkOutputs, setupLabel, setupStatusOf, ZkraftError } from '../../common/index.ts';
import type { ArtifactStore } from '../../prover/internal.ts';
import { type ArgsOf, defineCommand } from '../framework/command.ts';
import { parseDepths, parseThreads } from '../framework/numbers.ts';
import { JSON_OPTION, settingsFlags, stringOption, usageError } from '../framework/options.ts';
import { makeOutDirectory } from '../framework/outputs.ts';
import type { CommandContext } from '../framework/run.ts';
import { CIRCOM_OPTIONS, CircomBuild, DEVELOPMENT_KEYS } from '../shared/keys/circom-build.ts';
import { foldFile } from '../shared/keys/folding.ts';
import { readR1csFile, THREADS_OPTION } from '../shared/keys/key-files.ts';
import type { NetworkKeys } from '../shared/keys/key-publishing.ts';
import { connectUnlessDirect } from '../shared/network/gateway-calls.ts';
import { networkFlags } from '../shared/network/network.ts';
import { artifactsDir, localArtifacts } from '../shared/proofs/local-prover.ts';
import { withStore } from './admin/database.ts';

const setupFlags = (yargs: Argv<object>) =>
  networkFlags(settingsFlags(yargs, ['data', 'database']))
    .option('depth', stringOption('Tree depth of the inclusion circuit, or a list such as 8,16,20,32'))
    .option('circuit', stringOption('Built-in circuit, such as merkle-20, or a list of them'))
    .option(
      'ptau',
      stringOption('Powers-of-tau (.ptau) file from a ceremony. By default, all setup secrets are generated locally'),
    )
    .option('publish', {
      type: 'boolean',
      default: false,
      describe: 'Also publish the keys to a network: through its gateway, or its database if that is given',
    })
    .option(
      'circom',
      stringOption(
        'Compile this circom file and generate development keys. Takes --O0, --O1, --O2, --main and --public-inputs',
      ),
    )
    .options(CIRCOM_OPTIONS)
    .option('public-inputs', {
      ...stringOption('Comma-separated names of the public inputs of --main'),
      implies: 'main',
    })
    .option('r1cs', {
      ...stringOption('Constraint system to set up in place of --circom, or that of --fold'),
      conflicts: 'circom',
    })
    .option('fold', stringOption('Add folded points to this key, for faster proofs. Takes --threads'))
    .option('threads', { ...THREADS_OPTION, implies: 'fold', hidden: true })
    .option('out', stringOption('Directory for the generated files, or the file that --fold writes'))
    .option('json', JSON_OPTION)
    .hide('O0')
    .hide('O1')
    .hide('O2')
    .hide('main')
    .hide('public-inputs')
    .example('$0 setup --depth 20', 'Generate keys without a ceremony and store them in ./.zkraft/artifacts')
    .example('$0 setup --circuit merkle-append-20-256,merkle-update-20-4', 'Generate keys for tree transition proofs')
    .example('$0 setup --circom range.circom --out keys', 'Includes can come from circomlib and ./node_modules')
    .example('$0 setup --depth 8,16 --publish', 'Generate keys and publish them to a network')
    .example('$0 setup --fold final.zkey --r1cs circuit.r1cs --out folded.zkey', '');

type Args = ArgsOf<typeof setupFlags>;

export const setup = defineCommand(
  'setup',
  'Generate the keys of a built-in circuit or your own circuit',
  setupFlags,
  async (argv, { terminal, signal }) => {
    const network = ['url', 'dir', 'database-url'].find((flag) => argv[flag] !== undefined);
    if (network !== undefined && !argv.publish) {
      throw usageError(`--${network} names a network, but only --publish sends keys to it`, network);
    }
    if (argv.fold !== undefined) {
      const { fold: zkey, r1cs, out, depth, circuit, ptau, publish } = argv;
      if (r1cs === undefined || out === undefined || (depth ?? circuit ?? ptau) !== undefined || publish) {
        throw usageError(
          '--fold needs --r1cs FILE and --out FILE, and takes no --depth, --circuit, --ptau or --publish',
        );
      }
      return await foldFile({ zkey, r1cs, out }, { terminal, signal, threads: parseThreads(argv.threads) });
    }
    const file = argv.circom ?? argv.r1cs;
    if (file !== undefined) return await setUpSource(file, argv, { terminal, signal });
    if ((argv.depth ?? argv.circuit) === undefined || argv.out !== undefined) throw wrongFlags();
    const depths = argv.depth === undefined ? [] : parseDepths(argv.depth, 'depth');
    const { merkleCircuitId, requireBuiltInCircuit } = await import('../../prover/internal.ts');
    const named = argv.circuit?.split(',').map((id) => requireBuiltInCircuit(id.trim(), 'circuit').circuitId) ?? [];
    const circuitIds = new Set([...depths.map(merkleCircuitId), ...named]);
    const dir = artifactsDir(argv);
    const local = await localArtifacts(argv);
    const setUp = (network?: NetworkKeys) =>
      setUpBuiltIns({ circuitIds, ptau: argv.ptau, dir, local, network }, { terminal, signal });
    if (!argv.publish) return await setUp();
    const { databaseKeys, gatewayKeys } = await import('../shared/keys/key-publishing.ts');
    const client = await connectUnlessDirect(argv, signal);
    return client === undefined
      ? await withStore(argv, terminal, (store) => setUp(databaseKeys(store, local)))
      : await setUp(await gatewayKeys(client, local));
  },
);

interface BuiltInRequest {
  readonly circuitIds: Iterable<string>;
  readonly ptau: string | undefined;
  /** The directory of `local`. */
  readonly dir: string;
  readonly local: ArtifactStore;
  readonly network: NetworkKeys | undefined;
}

/** Generates the keys that neither the local store nor the network has, and publishes them if there is a network. */
async function setUpBuiltIns(
  { circuitIds, ptau, dir, local, network }: BuiltInRequest,
  { terminal, signal }: CommandContext,
): Promise<void> {
  const { setUpCircuit } = await import('../../prover/internal.ts');
  const progress = terminal.progress('Keys');
  const circuits = [];
  for (const circuitId of circuitIds) {
    const isPublished = await network?.has(circuitId);
    // Reusing existing keys would silently ignore the ceremony file.
    if (ptau !== undefined && (await local.circuits.find(circuitId))) {
      throw alreadySetUp(circuitId, `in ${dir}; choose another --data-dir`);
    }
    if (ptau !== undefined && isPublished) throw alreadySetUp(circuitId, 'in the network; omit --ptau to use them');
    // Reuse the network's keys instead of generating different ones.
    if (isPublished) await network?.download(circuitId);
    const report = (fraction: number, stage: string) => progress.update(fraction, `${circuitId}: ${stage}`);
    const { digest, manifest, created } = await setUpCircuit({
      circuitId,
      artifacts: local,
      signal,
      ptauPath: ptau,
      onProgress: (stage, fraction) => report(fraction, stage),
    });
    const defaultVersion = (await network?.publish(circuitId, report)) ?? digest;
    // Accept a match with any published version, because after a key rotation the local keys belong to an earlier one.
    if (network && !(await network.has(circuitId, digest))) {
      throw new ZkraftError(
        'already_set_up',
        `the network has other keys for ${circuitId}, so the keys in ${dir} were not published`,
        {
          field: 'publish',
          remedy: `use another --data-dir to download the published keys, or replace them with zkraft circuits set-key ${circuitId} --zkey FILE --ptau FILE`,
        },
      );
    }
    circuits.push({
      circuit_id: circuitId,
      digest,
      ...setupStatusOf(manifest),
      constraints: manifest.constraints,
      made: created,
      published: network !== undefined,
      ...(defaultVersion !== digest && { replaced_by: defaultVersion }),
    });
  }
  const lines = circuits.map((c) => {
    const outcome = [c.made ? 'generated' : 'already present'];
    if (c.published) outcome.push(', published');
    if (c.replaced_by) outcome.push(`; the network's default version is ${c.replaced_by.slice(0, 16)}`);
    const size = `${c.constraints} constraints`;
    return [c.circuit_id, setupLabel(c), size, c.digest.slice(0, 16), outcome.join('')].join('  ');
  });
  terminal.result({ success: true, artifacts: dir, circuits }, [...lines, `The keys are stored in ${dir}.`]);
  const development = circuits.filter((c) => c.published && c.replaced_by === undefined).map((c) => c.circuit_id);
  if (development.length > 0) {
    terminal.warn(
      `the keys of ${development.join(', ')} are development keys. Except in a local network, a gateway rejects their tasks with single_party_key, unless circuits.allow_single_party_keys is set. For production, run a ceremony (docs/guides/production-keys.md) and install its key with zkraft circuits set-key ${development[0]} --zkey FILE --ptau FILE`,
    );
  }
}

const wrongFlags = (): ZkraftError =>
  usageError(
    'specify either --depth or --circuit, optionally with --ptau and --publish, or --circom or --r1cs with --out; to give a network your own circuit, run zkraft circuits add ID --circom FILE',
  );

/** Compiles a circom file or reads an r1cs file, runs a single-party setup and writes the results to `--out`. */
async function setUpSource(
  file: string,
  { out, r1cs, depth, circuit, ptau, publish, ...circom }: Args,
  { terminal, signal }: CommandContext,
): Promise<void> {
  if (out === undefined || (depth ?? circuit ?? ptau) !== undefined || publish) throw wrongFlags();
  const build = new CircomBuild(out, { terminal, signal });
  const { zkey, verification_key } = build.files;
  const files = r1cs === undefined ? build.files : { zkey, verification_key };
  if (existsSync(files.zkey)) {
    const message = `${files.zkey} already exists`;
    const remedy = 'choose another --out, or delete the files of that setup if no verifier depends on its key';
    throw new ZkraftError('already_set_up', message, { field: 'out', remedy });
  }
  await checkOutputs(out, { 'verification_key.json': undefined, 'circuit.zkey': undefined });

  await makeOutDirectory(out);
  await build.generateKeys(r1cs === undefined ? (await build.compile(file, circom)).r1cs : await readR1csFile(file));
  terminal.result(
    { success: true, trusted_setup: 'single-party', files },
    Object.values(files).map((path) => `Wrote ${path}`),
  );
  terminal.warn(DEVELOPMENT_KEYS);
}

const alreadySetUp = (circuitId: string, location: string): ZkraftError =>
  new ZkraftError(
    'already_set_up',
    `${circuitId} already has keys ${location} (setup never replaces keys; zkraft circuits set-key rotates the key of a network)`,
    { field: 'ptau' },
  );
