/** `zkraft circuits`: registers circuits with a network, and manages their versions and keys. */

import { existsSync } from 'node:fs';
import { mkdtemp, rm as remove, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { basename, join, resolve } from 'node:path';
import type { Argv } from 'yargs';
import type {
  Circuit,
  CircuitInput,
  Client,
  NewCircuit,
  RegisterOptions,
  Registration,
} from '../../../client/index.ts';
import {
  formatDurationMs,
  formatMs,
  parseDurationMs,
  pickSetupStatus,
  plural,
  setupLabel,
  sha256Hex,
  systemCodeOf,
  workersLabel,
  ZkraftError,
} from '../../../common/index.ts';
import { parentCommand } from '../../framework/command.ts';
import { readJson } from '../../framework/inputs.ts';
import { argument, poolOf, poolOption, requiredOption, stringOption, usageError } from '../../framework/options.ts';
import { facts, type Progress, type Terminal, table } from '../../framework/terminal.ts';
import {
  CIRCOM_OPTIONS,
  type CircomArgs,
  CircomBuild,
  DEVELOPMENT_KEYS,
  publicInputNames,
  warnOfPtau,
} from '../../shared/keys/circom-build.ts';
import { registerFolded } from '../../shared/keys/folding.ts';
import { readWitnessFile } from '../../shared/keys/key-files.ts';
import { type GatewayContext, gatewayCommand, gatewayFlags } from '../../shared/network/gateway-calls.ts';
import { activateWhenLoaded } from './activate-wait.ts';
import { checkRegistration, type LocalCircuit } from './registration-checks.ts';

const LICENCE_NOTE = "The Solidity verifier is generated from snarkjs's template and is licensed under GPL-3.0.";

const VERSION_OPTION = stringOption('Digest of a version, or its prefix [default: the default version]');
const STAGE_OPTION = { type: 'boolean', describe: 'Add the version without making it the default' } as const;

const circuitArgument = (yargs: Argv<object>) => gatewayFlags(yargs).positional('id', argument('Circuit ID'));
const circuitOrTreeArgument = (yargs: Argv<object>) =>
  gatewayFlags(yargs).positional('id', argument('Circuit ID, or the name or ID of a tree for its built-in circuit'));
const versionArguments = (yargs: Argv<object>) =>
  circuitArgument(yargs).positional(
    'digest',
    argument('Digest of the version or its prefix, from zkraft circuits show'),
  );

const add = gatewayCommand(
  'add <id>',
  'Register a circuit from its source, key or export',
  (yargs) =>
    circuitArgument(yargs)
      .option('circom', {
        ...stringOption('Source file to compile. Without --zkey, new constraints get development keys'),
        conflicts: ['wasm', 'sym', 'r1cs', 'sample-wtns'],
      })
      .options(CIRCOM_OPTIONS)
      .option('from', {
        ...stringOption('Directory that circuits export or setup --circom wrote'),
        conflicts: ['circom', 'zkey', 'wasm', 'sym', 'r1cs', 'public-inputs'],
      })
      .option('zkey', stringOption('Groth16 proving key: plain, gzip, Brotli or a chunk'))
      .option('wasm', stringOption('Witness calculator; without it, the circuit takes only witnesses'))
      .option('sym', stringOption('Symbol file, which names the signals [default: the one beside --wasm]'))
      .option('public-inputs', stringOption('Comma-separated public inputs: declared with --main, otherwise checked'))
      .option('r1cs', stringOption('Constraint system, which --ptau and zkraft circuits set-key require'))
      .option('ptau', stringOption('Powers-of-tau file against which the key is verified'))
      .option('sample-input', stringOption('Input file that validation proves, to measure time and memory'))
      .option('sample-wtns', {
        ...stringOption('Witness file that validation proves, for a circuit without --wasm'),
        conflicts: ['wasm', 'sample-input'],
      })
      .option('proof-timeout', stringOption('Time limit for one witness, up to 10m [default: from its cost]'))
      .option('stage', STAGE_OPTION)
      .check(({ circom, from, zkey, r1cs, ptau }) => {
        if (from !== undefined) return true;
        if (circom === undefined && zkey === undefined) {
          throw usageError('specify --from, --circom or --zkey (see zkraft circuits add --help)');
        }
        if (ptau === undefined || (zkey !== undefined && (r1cs ?? circom) !== undefined)) return true;
        throw usageError(
          '--ptau verifies a key against its constraints, so it needs --zkey, and --r1cs or --circom',
          'ptau',
        );
      })
      .example('$0 circuits add range --circom range.circom', 'Compile, generate development keys and register')
      .example('$0 circuits add range --zkey c.zkey --wasm c.wasm --sym c.sym', 'Upload a key; run it again to resume'),
  async (argv, context) => {
    const { id: circuitId, zkey = '', wasm, sym, r1cs, ptau, stage } = argv;
    const { 'sample-input': sample, 'sample-wtns': witness, 'proof-timeout': timeout } = argv;
    const limit = timeout === undefined ? undefined : `${parseDurationMs(timeout, 'proof-timeout')}ms`;
    const circuit = {
      circuit_id: circuitId,
      stage,
      public_inputs: publicInputNames(argv),
      sample_input: await readSample(sample),
      sample_witness: witness === undefined ? undefined : await readWitnessFile(witness, 'sample-wtns'),
      timeout: limit,
    };
    if (argv.circom !== undefined) return await addSource(argv.circom, argv, circuit, context);
    if (argv.from !== undefined) return await addDirectory(argv.from, { ...circuit, ptau }, context);
    // zkraft setup --circom writes the two files side by side.
    const beside = wasm && `${wasm.replace(/\.wasm$/, '')}.sym`;
    const files = { zkey, wasm, sym: sym ?? (beside && existsSync(beside) ? beside : undefined), r1cs, ptau };
    if (files.sym !== sym) context.terminal.note(`Reading the signal names from ${beside}`);
    await addFiles({ ...circuit, ...files }, context);
  },
);

async function addFiles(circuit: LocalCircuit, context: GatewayContext): Promise<Circuit> {
  const plain = await checkRegistration(circuit, context);
  return await register(context, circuit, (options) => context.client.addCircuit(plain, options));
}

const readSample = async (file: string | undefined): Promise<CircuitInput | undefined> =>
  file === undefined ? undefined : ((await readJson(file, 'sample-input')) as CircuitInput);

/** Returns the files in a directory that `zkraft setup --circom` wrote, as `readExport` does for an export. */
function readBuild(from: string, ptau: unknown, context: GatewayContext) {
  const { verification_key: _, ...files } = new CircomBuild(from, context).files;
  const missing = [files.zkey, files.wasm, files.sym, files.r1cs].find((file) => !existsSync(file));
  if (missing !== undefined) {
    throw new ZkraftError('file_not_found', `${from} has neither circuit.json nor ${basename(missing)}`, {
      field: 'from',
      remedy:
        'name a directory that zkraft circuits export or zkraft setup --circom wrote, or give the files with --zkey and --wasm',
    });
  }
  // With --ptau, the user has replaced the development key, and the gateway verifies the new one.
  const circuit = { trusted_setup: ptau === undefined ? 'single-party' : 'ceremony' };
  return { circuit, fields: files as Omit<NewCircuit, 'circuit_id'> };
}

/** Registers an export or a build. The gateway derives the setup status from the key, never from the export's claim. */
async function addDirectory(
  from: string,
  request: Omit<NewCircuit, 'zkey' | 'wasm'>,
  context: GatewayContext,
): Promise<void> {
  const { client, terminal, signal } = context;
  const { readExport } = await import('../../../client/node.ts');
  const { circuit_id: id, stage, ptau } = request;
  const isExport = existsSync(join(from, 'circuit.json'));
  const { circuit: exported, fields } = isExport
    ? await readExport(from, { skipsDigests: true })
    : readBuild(from, ptau, context);
  const setup = (await defaultVersion(client, id))?.trusted_setup ?? 'single-party';
  const isDevelopment = exported.trusted_setup === 'single-party';
  if (!stage && (isDevelopment ? setup !== 'single-party' : setup === 'ceremony' && ptau === undefined)) {
    const replacement = isDevelopment ? 'a development key;' : 'an unverified key; add --ptau FILE,';
    const message = `the default version of ${id} has the setup status ${setup}, and ${from} would replace it with ${replacement} add --stage to keep the default, or choose another ID`;
    throw new ZkraftError('already_set_up', message, { field: 'from' });
  }
  if (request.sample_input === undefined && fields.sample_input !== undefined) {
    terminal.note(`Reading the sample input from ${join(from, 'sample_input.json')}`);
  }
  const { sample_input = fields.sample_input, timeout = fields.timeout } = request;
  const plain = await checkRegistration({ ...request, ...fields, sample_input, timeout } as LocalCircuit, context);
  if (isExport) {
    const progress = terminal.progress('Checking');
    await readExport(from, { signal, onProgress: ({ file, fraction }) => progress.update(fraction, file) });
    progress.stop();
  }
  await register(context, request, (options) => client.addCircuit(plain, options));
  if (isDevelopment) terminal.warn(DEVELOPMENT_KEYS);
  if (exported.trusted_setup === 'ceremony' && ptau === undefined) {
    terminal.warn(
      'the export names a ceremony key, but this network has not verified it; to get the setup status ceremony, repeat the command with --ptau FILE',
    );
  }
  if ((sample_input ?? request.sample_witness) === undefined) {
    const flag = fields.wasm ? '--sample-input' : '--sample-wtns';
    terminal.note(`${from} has no sample input. To measure time and memory, repeat the command with ${flag} FILE.`);
  }
}

/**
 * Compiles and registers a source file, with the key in `args.zkey` if there is one. A new key would invalidate deployed
 * verifiers, so this function otherwise reuses the key of a version that has the same constraints and is not
 * retired. It never replaces a ceremony key with a development key.
 */
async function addSource(
  file: string,
  args: CircomArgs & { readonly zkey?: string | undefined; readonly ptau?: string | undefined },
  request: Omit<LocalCircuit, 'zkey'>,
  context: GatewayContext,
): Promise<void> {
  const { client, terminal } = context;
  const { circuit_id: id, stage } = request;
  const find = (version?: string): Promise<Circuit | undefined> =>
    client
      .getCircuit(id, version)
      .catch((error: ZkraftError) => (error.code === 'circuit_not_found' ? undefined : Promise.reject(error)));
  // Report an unusable ID or an unreachable gateway before the slow steps.
  await client.checkRegistration({ circuit_id: id, files: {} });
  const { parseR1cs, verifyChunks } = await import('../../../prover/internal.ts');

  const directory = await mkdtemp(join(tmpdir(), 'zkraft-circuit-'));
  try {
    const build = new CircomBuild(directory, context);
    const compiled = await build.compile(file, args);
    const { verification_key: _, ...files } = build.files;
    const { zkey, ptau } = args;
    if (zkey !== undefined) {
      await addFiles({ ...request, ...files, zkey, ptau }, context);
      return;
    }
    const r1csDigest = sha256Hex(compiled.r1cs);
    const wasmDigest = sha256Hex(compiled.wasm);
    const current = await find();
    // Replacing <-- with <== adds a constraint, but can leave the calculator unchanged.
    const hasConstraints = ({ files, constraints }: Circuit): boolean =>
      files.r1cs
        ? files.r1cs.digest === r1csDigest
        : files.wasm?.digest === wasmDigest && constraints === parseR1cs(compiled.r1cs).constraints;
    let same = current && hasConstraints(current) ? current : undefined;
    for (const { circuit_version: digest, status, is_default } of current?.versions ?? []) {
      if (same !== undefined || is_default || status === 'retired') continue;
      const version = await find(digest);
      if (version && hasConstraints(version)) same = version;
    }
    if (current && current.trusted_setup !== 'single-party' && !stage) {
      if (same !== current) {
        const message = `the build differs from the default version of ${id}, whose key is not a development key. If the source is the same, pass the --O0, --O1 or --O2 with which that version was compiled. A changed circuit needs a new ceremony: add --stage to register it with a development key beside the default, or pass the new ceremony's files with --zkey FILE --ptau FILE`;
        throw new ZkraftError('already_set_up', message, { field: 'circom' });
      }
      const hasOptions =
        request.sample_input !== undefined ||
        (request.timeout !== undefined && request.timeout !== `${current.timeout_ms}ms`);
      if (current.files.wasm?.digest !== wasmDigest || hasOptions || !(await build.hasNames(current.public_signals))) {
        const message = `the default version of ${id} has these constraints and a key that is not a development key`;
        const remedy =
          'to change its calculator, names, sample input or time limit, also pass that key with --zkey FILE --ptau FILE';
        throw new ZkraftError('already_set_up', message, { field: 'circom', remedy });
      }
      terminal.warn(
        `${id} already has this source and a key that is not a development key, so nothing was changed. To repair a damaged file, also pass that key with --zkey FILE --ptau FILE`,
      );
      return printSummary(terminal, current);
    }
    if (same) {
      terminal.note(`The constraints are unchanged; keeping the key of version ${same.circuit_version}`);
      const key = client.circuitFile(id, 'zkey', same.circuit_version);
      await writeFile(files.zkey, verifyChunks(same.files.zkey, key)).catch((cause: unknown) => {
        if (systemCodeOf(cause) !== 'artifact_corrupt') throw cause;
        const remedy = `repeat the command with --zkey FILE if you have a copy of that key. Otherwise, run zkraft circuits rm ${id} and repeat the command, which generates a key that existing verifiers reject`;
        throw new ZkraftError('artifact_corrupt', `the network's copy of the key of ${id} is damaged`, {
          cause,
          remedy,
        });
      });
    } else {
      await build.generateKeys(compiled.r1cs);
    }
    const added = await addFiles({ ...request, ...files }, context);
    if ((same?.trusted_setup ?? 'single-party') === 'single-party') terminal.warn(DEVELOPMENT_KEYS);
    // `register` warns if the default key has changed.
    if (stage && current && current !== same) {
      terminal.warn(
        `the constraints changed, so this version has another key, and existing verifiers reject its proofs. For a ceremony key, get the r1cs file with zkraft circuits export ${id} --circuit-version ${shortVersion(added)} --out DIR, run the ceremony (docs/guides/production-keys.md), and repeat this command with --zkey FILE --ptau FILE`,
      );
    }
  } finally {
    await remove(directory, { recursive: true, force: true });
  }
}

const setKey = gatewayCommand(
  'set-key <id>',
  'Verify a ceremony key and add it as a new version',
  (yargs) =>
    circuitArgument(yargs)
      .option('zkey', requiredOption('Final proving key of the ceremony'))
      .option('ptau', requiredOption('Powers-of-tau file from which the ceremony started'))
      .option('stage', STAGE_OPTION)
      .example('$0 circuits set-key merkle-20 --zkey final.zkey --ptau pot.ptau', 'Rotate the key'),
  async ({ id: circuitId, zkey, ptau, stage }, context) => {
    const current = await context.client.getCircuit(circuitId);
    const { zkey: plain } = await checkRegistration({ circuit_id: circuitId, zkey, ptau, stage }, context, current);
    await registerFolded(current, { zkey, plain, ptau, stage }, context, (path) =>
      register(context, { circuit_id: circuitId, stage }, (options) =>
        context.client.setCircuitKey({ circuit_id: circuitId, zkey: path, ptau, stage }, options),
      ),
    );
  },
);

const ls = gatewayCommand(
  'ls',
  'List the built-in circuits and your circuits',
  (yargs) => gatewayFlags(yargs).example('$0 circuits ls', 'Show the default version of each circuit'),
  async (_, { client, terminal }) => {
    const circuits = await client.circuits();
    terminal.result(
      { success: true, circuits },
      table(
        ['CIRCUIT', 'STATUS', 'CONSTRAINTS', 'SETUP', 'VERSION'],
        circuits.map((c) => [c.circuit_id, c.status, c.constraints, setupLabel(c), c.circuit_version]),
      ),
    );
  },
);

/**
 * Reads a version of the circuit `id` or, if there is no such circuit, of the built-in circuit that proves the tree `id`.
 * Commands that change a circuit must not use this function, because other trees share that circuit.
 */
async function findCircuit(
  { id, 'circuit-version': version }: { readonly id: string; readonly 'circuit-version'?: string | undefined },
  { client, terminal }: GatewayContext,
): Promise<Circuit> {
  try {
    return await client.getCircuit(id, version);
  } catch (thrown) {
    if (ZkraftError.from(thrown).code !== 'circuit_not_found') throw thrown;
    const { builtInCircuit, merkleCircuitId, sparseCircuitId } = await import('../../../prover/internal.ts');
    const isCircuit = builtInCircuit(id) || (version !== undefined && (await defaultVersion(client, id)));
    const tree = isCircuit ? undefined : await client.getTree(id).catch(() => undefined);
    if (tree === undefined) throw thrown;
    if (tree.kind === 'lean') {
      throw new ZkraftError('circuit_not_found', `${id} is a lean tree, which no built-in circuit proves`, {
        field: 'id',
        remedy: 'name the circuit that you registered for it, which zkraft circuits ls lists',
      });
    }
    const circuitId = (tree.kind === 'sparse' ? sparseCircuitId : merkleCircuitId)(tree.depth);
    terminal.note(`The tree ${id} uses the circuit ${circuitId}.`);
    return await client.getCircuit(circuitId, version);
  }
}

const show = gatewayCommand(
  'show <id>',
  'Show inputs, public signals, versions and cost',
  (yargs) =>
    circuitOrTreeArgument(yargs)
      .option('circuit-version', VERSION_OPTION)
      .example('$0 circuits show range', 'See which public signals are bound to the input'),
  async (argv, context) => printCircuit(context.terminal, await findCircuit(argv, context)),
);

const exportFiles = gatewayCommand(
  'export <id>',
  'Download the circuit, its keys and its verifier',
  (yargs) =>
    circuitOrTreeArgument(yargs)
      .option(
        'out',
        requiredOption('Directory for circuit.{json,r1cs,wasm,zkey}, verification_key.json and Verifier.sol'),
      )
      .option('sample-input', stringOption('Input file to include for circuits add --from; the network keeps none'))
      .option('circuit-version', VERSION_OPTION)
      .example('$0 circuits export merkle-20 --out circuit', 'Download the files for a ceremony'),
  async (argv, context) => {
    const { client, terminal, signal } = context;
    const { out, 'circuit-version': circuitVersion, 'sample-input': sample } = argv;
    const { circuit_id: circuitId } = await findCircuit(argv, context);
    const { exportCircuit } = await import('../../../client/node.ts');
    const progress = terminal.progress('Downloading');
    const { circuit, files, warnings } = await exportCircuit(
      client,
      { circuit_id: circuitId, circuit_version: circuitVersion, out, sample_input: await readSample(sample) },
      { signal, onProgress: ({ file, fraction }) => progress.update(fraction, file) },
    );
    terminal.result({ success: true, ...versionFields(circuit), out: resolve(out), files }, [
      `Exported version ${circuit.circuit_version} (setup: ${setupLabel(circuit)}) to ${resolve(out)}:`,
      ...files.map((file) => `  ${file}`),
    ]);
    if (files.includes('Verifier.sol')) {
      terminal.note(LICENCE_NOTE);
      noteDevelopmentChains(terminal, circuit);
    }
    for (const warning of warnings) terminal.warn(warning);
    warnOfExportedKey(terminal, circuit);
  },
);

const vkey = gatewayCommand(
  'vkey <id>',
  'Print the verification key of any version',
  (yargs) =>
    circuitOrTreeArgument(yargs)
      .option('circuit-version', VERSION_OPTION)
      .example('$0 circuits vkey range > verification_key.json', 'Save the key of the default version'),
  async (argv, context) => {
    const { client, terminal } = context;
    const circuit = await findCircuit(argv, context);
    // Print the downloaded bytes unchanged, so that the SHA-256 of the output equals the verification_key_id.
    for await (const chunk of client.circuitFile(circuit.circuit_id, 'vkey', circuit.circuit_version)) {
      terminal.data(chunk);
    }
    warnOfExportedKey(terminal, circuit);
  },
);

const verifier = gatewayCommand(
  'verifier <id>',
  'Print the Solidity verifier (GPL-3.0) of any version',
  (yargs) =>
    circuitOrTreeArgument(yargs)
      .option('circuit-version', VERSION_OPTION)
      .option('allow-single-party-keys', {
        type: 'boolean',
        describe: "Let a development key's contract deploy on any chain, not only on the IDs 31337 and 1337",
      })
      .example('$0 circuits verifier range > Verifier.sol', 'Save the contract for the default version'),
  async (argv, context) => {
    const { client, terminal } = context;
    const circuit = await findCircuit(argv, context);
    const { circuit_id: id, circuit_version: version } = circuit;
    const allowSinglePartyKeys = argv['allow-single-party-keys'];
    const source = await client.solidityVerifier(id, version, { allowSinglePartyKeys });
    terminal.document({ success: true, ...versionFields(circuit), source }, source);
    terminal.note(LICENCE_NOTE);
    if (!allowSinglePartyKeys) noteDevelopmentChains(terminal, circuit);
    warnOfExportedKey(terminal, circuit, { isRestricted: !allowSinglePartyKeys });
  },
);

const shortVersion = (circuit: Pick<Circuit, 'circuit_version'>): string => circuit.circuit_version.slice(0, 8);

const versionFields = (circuit: Circuit) => ({
  circuit_id: circuit.circuit_id,
  circuit_version: circuit.circuit_version,
  ...pickSetupStatus(circuit),
});

function noteDevelopmentChains(terminal: Terminal, circuit: Circuit): void {
  if (circuit.trusted_setup !== 'single-party') return;
  terminal.note(
    'The verifier has a development key, so it can be deployed only on the chain IDs 31337 and 1337. For another chain, install a ceremony key, or export it with zkraft circuits verifier ID --allow-single-party-keys.',
  );
}

/** Warns of a version's setup and status. With `isRestricted`, the exported key works only on a development chain. */
function warnOfExportedKey(terminal: Terminal, circuit: Circuit, { isRestricted = false } = {}): void {
  const { circuit_id: id, trusted_setup: setup } = circuit;
  const version = `version ${shortVersion(circuit)} of ${id}`;
  if (setup === 'single-party' && !isRestricted) terminal.warn(`${version} has single-party keys: ${DEVELOPMENT_KEYS}`);
  if (setup === 'unknown') {
    terminal.warn(
      `${version} has the setup status unknown: the network has not verified that its key comes from a ceremony`,
    );
  }
  warnOfPtau(terminal, circuit);
  if (circuit.status === 'retired') terminal.warn(`${version} is retired, and accepts no new tasks`);
}

const activate = gatewayCommand(
  'activate <id> <digest>',
  'Make a version the default for new tasks',
  (yargs) =>
    versionArguments(yargs)
      .option('wait', { type: 'boolean', describe: "First wait until the circuit's workers have loaded the version" })
      .option('timeout', stringOption('Maximum time to wait, after which nothing is activated [default: 30m]'))
      .example('$0 circuits activate merkle-20 DIGEST --wait', 'Switch to a staged key without a slow first task'),
  async ({ id, digest, wait, timeout }, context) => {
    const { client, terminal } = context;
    if (timeout !== undefined && !wait) throw usageError('--timeout needs --wait', 'timeout');
    const timeoutMs = timeout === undefined ? undefined : parseDurationMs(timeout, 'timeout');
    const before = await defaultVersion(client, id);
    const circuit = await (wait
      ? activateWhenLoaded(id, digest, timeoutMs, context)
      : client.activateCircuitVersion(id, digest));
    printVersions(terminal, circuit);
    warnOfChange(terminal, before, circuit);
  },
);

const retire = gatewayCommand(
  'retire <id> <digest>',
  'Stop accepting tasks for a version',
  (yargs) => versionArguments(yargs).example('$0 circuits retire merkle-20 DIGEST', 'Accepted tasks still finish'),
  async ({ id, digest }, { client, terminal }) =>
    printVersions(terminal, await client.retireCircuitVersion(id, digest)),
);

const suspend = gatewayCommand(
  'suspend <id>',
  'Reject new tasks and hold pending tasks',
  (yargs) =>
    circuitArgument(yargs)
      .option('reason', stringOption('The reason to show to submitters'))
      .example('$0 circuits suspend range', 'Suspend all versions'),
  async ({ id, reason }, { client, terminal }) => printVersions(terminal, await client.suspendCircuit(id, { reason })),
);

const resume = gatewayCommand(
  'resume <id>',
  'End the suspension of a circuit',
  (yargs) =>
    circuitArgument(yargs)
      .option('circuit-version', stringOption('Any version of the circuit; required only if the circuit was removed'))
      .example('$0 circuits resume range', 'Resume all suspended versions'),
  async ({ id, 'circuit-version': version }, { client, terminal }) =>
    printVersions(terminal, await client.resumeCircuit(id, { version })),
);

const set = gatewayCommand(
  'set <id>',
  'Choose the pool of workers for your later tasks of a circuit',
  (yargs) =>
    circuitArgument(yargs)
      .option('pool', poolOption('Pool of the tasks that name none; --no-pool lets any worker prove them'))
      .example('$0 circuits set rollup --pool gpu', 'Keep a heavy circuit on the GPU hosts'),
  async (argv, { client, terminal }) => {
    const pool = poolOf(argv);
    if (pool === undefined) throw usageError('give --pool NAME or --no-pool', 'pool');
    const circuit = await client.setCircuit(argv.id, { pool });
    const where = pool === null ? 'any worker' : `the pool ${pool}`;
    terminal.result({ success: true, ...circuit }, [
      `Your later tasks for ${argv.id} go to ${where}, unless they name a pool.`,
    ]);
  },
);

const rm = gatewayCommand(
  'rm <id>',
  'Remove a registered circuit',
  (yargs) => circuitArgument(yargs).example('$0 circuits rm range', 'Retire all versions'),
  async ({ id }, { client, terminal }) => {
    await client.deleteCircuit(id);
    terminal.result({ success: true, circuit_id: id }, [
      `Removed circuit ${id}. Its verification keys remain available by version.`,
    ]);
  },
);

const registration = gatewayCommand(
  'registration <id>',
  'Show or cancel a validation',
  (yargs) =>
    gatewayFlags(yargs)
      .positional('id', argument('Registration ID, which add and set-key print'))
      .option('cancel', { type: 'boolean', describe: 'Cancel the registration; fails if it has added its version' })
      .example('$0 circuits registration ID --cancel', 'Stop the validation that a killed command started'),
  async ({ id, cancel }, { client, terminal }) => {
    const found = await (cancel ? client.cancelRegistration(id) : client.getRegistration(id));
    if (cancel && found.status === 'ready') {
      const version = `${found.circuit_id} ${found.circuit_version}`;
      throw new ZkraftError('task_ended', `registration ${id} has already added its version, and cannot be cancelled`, {
        remedy: `see zkraft circuits show ${found.circuit_id}, and retire that version with zkraft circuits retire ${version}`,
      });
    }
    terminal.result(found, [registrationLine(found)]);
  },
);

const discardUpload = gatewayCommand(
  'discard-upload <file>',
  'Delete the upload of a file before it expires',
  (yargs) =>
    gatewayFlags(yargs)
      .positional('file', argument('The local file, whose digest identifies the upload'))
      .example('$0 circuits discard-upload pot.ptau', 'Free storage quota'),
  async ({ file }, { client, terminal }) => {
    await client.discardUpload(file);
    terminal.result({ success: true }, [`Discarded the upload of ${file}. Registered versions keep their files.`]);
  },
);

export const circuits = parentCommand(
  'circuits',
  "Register circuits, and manage a network's circuit versions and keys",
  [
    add,
    ls,
    show,
    exportFiles,
    vkey,
    verifier,
    set,
    setKey,
    activate,
    retire,
    suspend,
    resume,
    rm,
    registration,
    discardUpload,
  ],
  ['$0 circuits ls', 'List the circuits'],
);

const VALIDATION_STAGES: Readonly<Record<string, string>> = {
  pending: 'waiting for a validator',
  starting: 'copying the files',
  copying: 'copying the files',
  files: 'checking the files',
  key: 'loading the key',
  sample: 'proving the sample',
  setup: 'verifying the key',
};

/** Runs an upload and its validation, with a progress bar for each step, and prints the version. */
async function register(
  { client, terminal, signal }: GatewayContext,
  { circuit_id: id, stage }: Pick<NewCircuit, 'circuit_id' | 'stage'>,
  start: (options: RegisterOptions) => Promise<Circuit>,
): Promise<Circuit> {
  const before = await defaultVersion(client, id);
  let current: { title: string; progress: Omit<Progress, 'count'>; isValidating: boolean } | undefined;
  terminal.note('Uploading the files');
  const circuit = await start({
    onProgress({ phase, step, fraction, registrationId }) {
      const isValidating = phase === 'validating';
      const title = isValidating ? `Validating (registration ${registrationId})` : `${phase} the ${step} file`;
      if (current?.title !== title) {
        current?.progress.stop();
        if (isValidating) terminal.note(title);
        // A validation can take many minutes, so a log also gets its stages. JSON output remains one document.
        const progress = isValidating && !terminal.json ? terminal.stages('') : terminal.progress('');
        current = { title, progress, isValidating };
      }
      current.progress.update(fraction, isValidating ? (VALIDATION_STAGES[step] ?? step) : title);
    },
  }).catch((cause: unknown) => {
    if (!signal.aborted || current?.isValidating) throw cause;
    throw new ZkraftError('cancelled', 'the upload was interrupted', {
      cause,
      remedy: 'run the same command to resume it',
    });
  });
  printSummary(terminal, circuit);
  warnOfChange(terminal, before, circuit);
  if (circuit.is_default) return circuit;
  const kept = circuit.versions.find(({ is_default }) => is_default);
  if (kept && !stage) {
    const isKnown = before?.versions.some(({ circuit_version }) => circuit_version === circuit.circuit_version);
    const status = circuit.status === 'ready' ? '' : `, and this version stays ${circuit.status}`;
    terminal.warn(
      `${id} already had this ${isKnown ? 'version' : 'key'}, so new tasks still use version ${shortVersion(kept)} (setup: ${setupLabel(kept)})${status}`,
    );
  }
  const resume = circuit.status === 'suspended' ? `zkraft circuits resume ${id} && ` : '';
  const command = `${resume}zkraft circuits activate ${id} ${circuit.circuit_version} --wait`;
  terminal.note(['', `To make this version the default, run: ${command}`]);
  return circuit;
}

/** Reads the default version before a change. If the ID is wrong, the change itself reports that. */
const defaultVersion = (client: Client, id: string): Promise<Circuit | undefined> =>
  client
    .getCircuit(id)
    .catch((error: ZkraftError) => (error.code === 'gateway_unavailable' ? Promise.reject(error) : undefined));

/** Warns of a version's ptau file and, if the version has become the default, of what that changes for new tasks. */
function warnOfChange(terminal: Terminal, before: Circuit | undefined, after: Circuit): void {
  warnOfPtau(terminal, after);
  if (before === undefined || !after.is_default) return;
  const undo = `To go back, run zkraft circuits activate ${after.circuit_id} ${shortVersion(before)}`;
  if (before.verification_key_id !== after.verification_key_id) {
    terminal.warn(
      `new tasks use another key (setup: ${setupLabel(after)}, previously ${setupLabel(before)}). Export the verifier again: zkraft circuits verifier ${after.circuit_id} > Verifier.sol. That verifier rejects earlier proofs, so repeat their jobs with --restart`,
    );
    if (after.trusted_setup === 'single-party' && before.trusted_setup !== 'single-party') {
      terminal.warn(
        `gateways without circuits.allow_single_party_keys now reject new tasks of ${after.circuit_id} with single_party_key, because a trusted key needs a ceremony with at least two contributions. ${undo}`,
      );
    }
  }
  if (before.files.wasm !== undefined && after.files.wasm === undefined) {
    terminal.warn(
      `the default version of ${after.circuit_id} now has no witness calculator, so it rejects inputs and takes only witnesses. ${undo}`,
    );
  }
}

function registrationLine({ circuit_id, status, stage, progress, circuit_version, error }: Registration): string {
  const detail = status === 'validating' ? `${stage}, ${Math.floor(progress * 100)}%` : (error ?? circuit_version);
  return `${circuit_id}  ${status}${detail === undefined ? '' : `  ${detail}`}`;
}

const SETUP_CHECKS: Readonly<Record<string, string>> = {
  'made-here': 'generated by zkraft',
  verified: 'verified against the r1cs and ptau files',
  unverified: 'not verified against a ptau file',
};

const REWRITES: Readonly<Record<Circuit['calculator_rewrite'], string>> = {
  applied: "runs with zkraft's field routines, except on workers with zkp.rewrite_calculators off",
  unrecognized: 'runs with its own field routines, because zkraft does not recognize them',
  off: 'validated with its own field routines, because the gateway had zkp.rewrite_calculators off; workers follow their own setting',
  none: 'none, so the circuit takes only witnesses (submit --wtns)',
};

function circuitFacts(circuit: Circuit) {
  const { cost, suspended_reason: suspendedReason, timeout_ms: timeoutMs, ceremony_ptau: needed } = circuit;
  const mib = (bytes: number): string => `${Math.ceil(bytes / 2 ** 20)} MiB`;
  const [witness, proof, load] = [cost.witness_ms, cost.prove_ms, cost.load_ms].map((ms) => formatMs(ms));
  const basis = cost.measured ? 'measured' : 'estimated';
  return {
    Circuit: circuit.circuit_id,
    Version: circuit.circuit_version,
    Status: suspendedReason === undefined ? circuit.status : `${circuit.status}: ${suspendedReason}`,
    Constraints: circuit.constraints,
    Setup: `${setupLabel(circuit)} (${SETUP_CHECKS[circuit.setup_check] ?? circuit.setup_check})`,
    Contributions: circuit.contributions,
    'Ptau file': circuit.ptau_file,
    'Ptau SHA-256': circuit.ptau_digest,
    'Ceremony needs': `2^${needed.power} powers of tau, as in ${needed.name}`,
    'Download from': needed.url,
    'Its BLAKE2b-512': needed.blake2b,
    'Or another file': needed.alternative?.url,
    'Its SHA-256': needed.alternative?.sha256,
    Calculator: REWRITES[circuit.calculator_rewrite],
    Time: `witness ${witness}, proof ${proof} on one thread, key load ${load} (${basis})`,
    Memory: `key ${mib(cost.key_bytes)}, each proof ${mib(cost.proof_bytes)} (${basis})`,
    'Time limit': timeoutMs === undefined ? undefined : formatDurationMs(timeoutMs),
    Pool: circuit.pool,
  };
}

/** Prints the outcome of a registration, in a number of lines that does not depend on the circuit's size. */
function printSummary(terminal: Terminal, circuit: Circuit): void {
  const all = circuitFacts(circuit);
  const unbound = circuit.signals.filter(({ bound }) => !bound).length;
  const lines = facts({
    Circuit: `${circuit.circuit_id} (${all.Status})`,
    Version: all.Version,
    Constraints: all.Constraints,
    Setup: all.Setup,
    'Ptau file': all['Ptau file'],
    Calculator: circuit.calculator_rewrite === 'none' ? all.Calculator : undefined,
    Unbound: unbound === 0 ? undefined : `${plural(unbound, 'public signal')}, not checked against the request`,
    ...(circuit.cost.measured && { Time: all.Time, Memory: all.Memory }),
  });
  terminal.result({ success: true, ...circuit }, lines);
  const flag = circuit.is_default ? '' : ` --circuit-version ${shortVersion(circuit)}`;
  terminal.note(`For its inputs and public signals, run: zkraft circuits show ${circuit.circuit_id}${flag}`);
}

function printCircuit(terminal: Terminal, circuit: Circuit): void {
  const { signals } = circuit;
  terminal.result({ success: true, ...circuit }, [
    ...facts(circuitFacts(circuit)),
    '',
    ...inputLines(circuit),
    ...table(
      ['POSITION', 'PUBLIC SIGNAL', 'BINDING'],
      signals.map(({ position, name, bound }) => [position, name, bound ? 'bound' : 'unbound']),
    ),
    ...(signals.every(({ bound }) => bound)
      ? []
      : [
          'Unbound positions are not checked against the request. Pin them with expected_public_signals in a template, or with submit --expected-public-signals.',
        ]),
    '',
    ...versionLines(circuit),
  ]);
}

function inputLines({ inputs }: Circuit): string[] {
  if (inputs === undefined) return [];
  const rows = inputs.map(({ name = '(unnamed)', dimensions = [], length, public: isPublic }) => [
    name + dimensions.map((size) => `[${size}]`).join(''),
    length,
    isPublic ? 'public' : 'private',
  ]);
  const advice = inputs.every(({ name }) => name)
    ? []
    : ['To name the inputs, add the circuit with --sym or --sample-input.'];
  return [...table(['INPUT', 'VALUES', 'VISIBILITY'], rows), ...advice, ''];
}

const printVersions = (terminal: Terminal, circuit: Circuit): void =>
  terminal.result({ success: true, ...circuit }, versionLines(circuit));

const versionLines = ({ versions }: Circuit): string[] =>
  table(
    ['VERSION', 'STATUS', 'WORKERS', 'SETUP', 'CREATED'],
    versions.map((v) => [
      v.circuit_version,
      `${v.status}${v.is_default ? ', default' : ''}`,
      workersLabel(v),
      setupLabel(v),
      v.created_at,
    ]),
  );
