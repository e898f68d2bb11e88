/** `zkraft ceremony`: the steps of a phase 2 ceremony, on files that snarkjs can also read and write. */
import type { Argv } from 'yargs';
import {
  AbortScope,
  BEACON_BYTES_MAX,
  formatHashRows,
  fromHex,
  ITERATIONS_EXP_MAX,
  ITERATIONS_EXP_MIN,
  PPOT_POWERS,
  plural,
  shellPath,
  toHex,
  UNRECOGNIZED_PTAU,
  ZkraftError,
} from '../../common/index.ts';
import type {
  CeremonyOptions,
  Contribution,
  ContributionResult,
  PtauIdentity,
  Transcript,
} from '../../prover/internal.ts';
import { defineCommand, parentCommand } from '../framework/command.ts';
import { parseThreads } from '../framework/numbers.ts';
import { argument, JSON_OPTION, requiredOption, stringOption, usageError } from '../framework/options.ts';
import type { CommandContext } from '../framework/run.ts';
import type { Progress } from '../framework/terminal.ts';
import { warnOfPtau } from '../shared/keys/circom-build.ts';
import { checkNewKey, plainPath, runOnKey, THREADS_OPTION } from '../shared/keys/key-files.ts';

const loadProver = () => import('../../prover/internal.ts');

const COMMON_OPTIONS = { threads: THREADS_OPTION, json: JSON_OPTION } as const;
const OUT_OPTION = requiredOption('New .zkey file; an existing key is never replaced');

/** Adds the flags that name the files from which a ceremony starts. */
const originFlags = <T>(yargs: Argv<T>) =>
  yargs
    .option('r1cs', { ...stringOption('Constraint system of the circuit'), conflicts: 'circuit' })
    .option('circuit', stringOption('Built-in circuit, such as merkle-20, to compile in place of --r1cs'))
    .option('ptau', requiredOption('Powers-of-tau file that is prepared for phase 2'))
    .check(({ r1cs, circuit }) => {
      if ((r1cs ?? circuit) !== undefined) return true;
      throw usageError('specify the circuit with --r1cs FILE, or a built-in circuit with --circuit ID', 'r1cs');
    });

const stepFlags = (yargs: Argv<object>) =>
  yargs
    .positional('key', argument('Latest .zkey file of the ceremony'))
    .option('out', OUT_OPTION)
    .option('name', stringOption('Public name to record in the key, of at most 64 characters'));

const init = defineCommand(
  'init',
  'Create the initial key of a circuit',
  (yargs) =>
    originFlags(yargs)
      .option('out', OUT_OPTION)
      .options(COMMON_OPTIONS)
      .example('$0 ceremony init --r1cs circuit.r1cs --ptau pot.ptau --out key-0.zkey', '')
      .example('$0 ceremony init --circuit merkle-20 --ptau pot.ptau --out key-0.zkey', 'For a built-in circuit'),
  async (argv, context) => {
    const { out, ptau } = argv;
    await checkNewKey(out, context);
    const { initCeremony } = await loadProver();
    const { result, identity, domainSize } = await withOrigin(argv, context, (r1cs, options) =>
      initCeremony({ r1cs, ptau, out }, options),
    );
    context.terminal.result(
      { success: true, out, circuit_hash: toHex(result.circuitHash), ptau_file: identity.ptauFile },
      [`Wrote ${out}`, ...originLines(result, identity)],
    );
    warnOfPtau(context.terminal, { ptau_file: identity.ptauFile }, await ptauRemedy(domainSize, identity));
    context.terminal.note(
      `Anyone can forge proofs for this key until it has a contribution. Run zkraft ceremony contribute ${shellPath(out)} --out FILE --name NAME`,
    );
  },
);

const contribute = defineCommand(
  'contribute <key>',
  'Add a secret contribution to a key',
  (yargs) =>
    stepFlags(yargs)
      .options(COMMON_OPTIONS)
      .example(
        '$0 ceremony contribute key-0.zkey --out key-1.zkey --name Alice',
        'The secret comes from the operating system, and is not stored',
      ),
  async (argv, context) => {
    const { out, name } = argv;
    const { contributeToKey } = await loadProver();
    await runStep(argv, context, (zkey, options) => contributeToKey({ zkey, out, name }, options));
    context.terminal.note('Publish the hash of your contribution, and check that the final key lists it.');
  },
);

const EXPONENTS = `from ${ITERATIONS_EXP_MIN} to ${ITERATIONS_EXP_MAX}`;

const beacon = defineCommand(
  'beacon <key>',
  'Add a contribution that is derived from a public random value',
  (yargs) =>
    stepFlags(yargs)
      .option('hash', requiredOption(`The random value, as 1 to ${BEACON_BYTES_MAX} bytes in hexadecimal`))
      .option('iterations-exp', requiredOption(`Hash the value 2^N times, where N is ${EXPONENTS}`))
      .options(COMMON_OPTIONS)
      .example(
        '$0 ceremony beacon key-3.zkey --out final.zkey --hash HEX --iterations-exp 10',
        'Use a value that nobody knew before the last contribution, such as a block hash',
      ),
  async (argv, context) => {
    const { out, name, 'iterations-exp': exponent } = argv;
    const hex = argv.hash.replace(/^0x/, '');
    if (!/^([\da-f]{2})+$/i.test(hex) || hex.length > 2 * BEACON_BYTES_MAX) {
      throw usageError(
        `--hash must be an even number of hexadecimal digits, from 2 to ${2 * BEACON_BYTES_MAX}`,
        'hash',
      );
    }
    const iterationsExp = Number(exponent);
    if (!/^\d+$/.test(exponent) || iterationsExp < ITERATIONS_EXP_MIN || iterationsExp > ITERATIONS_EXP_MAX) {
      throw usageError(`--iterations-exp must be an integer ${EXPONENTS}, got ${exponent}`, 'iterations-exp');
    }
    const { applyBeacon } = await loadProver();
    await runStep(argv, context, (zkey, options) =>
      applyBeacon({ zkey, out, name, hash: fromHex(hex), iterationsExp }, options),
    );
  },
);

const verify = defineCommand(
  'verify <key>',
  'Verify a key and list its contributions (exit code 0: valid, 3: invalid, 2: malformed input)',
  (yargs) =>
    originFlags(yargs.positional('key', argument('The .zkey file to verify')))
      .options(COMMON_OPTIONS)
      .example('$0 ceremony verify final.zkey --r1cs circuit.r1cs --ptau pot.ptau', '')
      .example('$0 ceremony verify final.zkey --circuit merkle-20 --ptau pot.ptau', 'For a built-in circuit'),
  async (argv, context) => {
    const { key: zkey, ptau } = argv;
    const { terminal } = context;
    const { LEGACY_HASH_NOTE, verifyCeremony } = await loadProver();
    const plain = await plainPath(zkey, 'zkey', context);
    const outcome = await withOrigin(argv, context, (r1cs, options) =>
      verifyCeremony({ zkey: plain, r1cs, ptau }, options),
    ).catch((error: ZkraftError) => (error.code === 'key_refused' ? error : Promise.reject(error)));
    if (outcome instanceof ZkraftError) {
      const { message: reason, code } = outcome;
      terminal.result({ success: true, valid: false, reason }, [`${reason} [${code}]`, 'The key does NOT verify.']);
      return 3;
    }
    const { result, identity, domainSize } = outcome;
    const { circuitHash, contributions, isFolded, hasLegacyHash } = result;
    const secrets = contributions.filter((contribution) => contribution.beacon === undefined).length;
    const beacons = contributions.length - secrets;
    terminal.result(
      {
        success: true,
        valid: true,
        circuit_hash: toHex(circuitHash),
        legacy_hash: hasLegacyHash,
        ptau_file: identity.ptauFile,
        folded: isFolded,
        contributions: contributions.map(contributionJson),
      },
      [
        ...originLines(result, identity),
        ...contributions.flatMap(contributionLines),
        isFolded ? 'Folded points: checked against the rest of the key' : 'Folded points: none',
        `The key verifies, with ${plural(secrets, 'secret contribution')} and ${plural(beacons, 'beacon')}.`,
        ...(hasLegacyHash ? [LEGACY_HASH_NOTE] : []),
      ],
    );
    warnOfPtau(terminal, { ptau_file: identity.ptauFile }, await ptauRemedy(domainSize, identity));
    if (secrets < 2) {
      const risk =
        secrets === 0
          ? 'no secret contribution, so anyone can forge proofs'
          : 'only one secret contribution, whose author could forge proofs';
      terminal.warn(
        `the key has ${risk}; have independent people run zkraft ceremony contribute ${shellPath(zkey)} --out FILE --name NAME`,
      );
    }
  },
);

export const ceremony = parentCommand(
  'ceremony',
  'Create and verify a production key in a phase 2 ceremony',
  [init, contribute, beacon, verify],
  ['$0 ceremony init --circuit merkle-20 --ptau pot.ptau --out key-0.zkey', 'Start a ceremony'],
);

interface OriginArgs {
  readonly key?: string;
  readonly r1cs: string | undefined;
  readonly circuit: string | undefined;
  readonly ptau: string;
  readonly threads: number | undefined;
}

/** Runs `operation` on the circuit that the flags name, and meanwhile identifies the ptau file. */
async function withOrigin<T>(
  { key: zkey, r1cs, circuit, ptau, threads: threadsFlag }: OriginArgs,
  { terminal, signal }: CommandContext,
  operation: (r1cs: string | Uint8Array, options: CeremonyOptions) => Promise<T>,
): Promise<{ result: T; identity: PtauIdentity; domainSize: number }> {
  const threads = parseThreads(threadsFlag);
  const { builtInSource, compileCircuit, openCircuit, openFile, recognizePtau, requireBuiltInCircuit } =
    await loadProver();
  const compile = async (id: string): Promise<Uint8Array> => {
    const otherwise =
      'for a registered circuit, run zkraft circuits export ID --out circuit, and replace --circuit with --r1cs circuit/circuit.r1cs';
    const source = builtInSource(requireBuiltInCircuit(id, 'circuit', otherwise).circuitId);
    terminal.note(`Compiling ${id}`);
    return (await compileCircuit(source, { signal })).r1cs;
  };
  // Report a missing file before the compilation.
  if (zkey !== undefined) openFile(zkey, 'zkey');
  openFile(ptau, 'ptau');
  const finished = new AbortScope(signal);
  let progress: Progress | undefined;
  const recognition = recognizePtau(ptau, {
    signal: finished.signal,
    onProgress: (fraction) => progress?.update(fraction, `hashing ${ptau}`),
  });
  // If both fail, the operation has the more useful error.
  recognition.catch(() => {});
  try {
    const source = await (r1cs === undefined
      ? compile(circuit as string)
      : plainPath(r1cs, 'r1cs', { terminal, signal }));
    const files = { zkey, r1cs: r1cs ?? circuit, ptau };
    const result = await runOnKey(files, { terminal, signal, threads }, (options) => operation(source, options));
    progress = terminal.progress('');
    return { result, identity: await recognition, domainSize: openCircuit(source).domainSize };
  } finally {
    finished.abort();
  }
}

async function ptauRemedy(domainSize: number, { ptauDigest }: PtauIdentity): Promise<string[]> {
  const { publicPtauFor } = await loadProver();
  const { name, url, blake2b, alternative } = publicPtauFor(domainSize);
  return [
    `It may still be public: zkraft knows the Hermez files, but ppot_0080 only for the powers ${PPOT_POWERS}.`,
    `Compare its SHA-256 with a source that you trust: ${ptauDigest}`,
    'If you cannot confirm its origin, use one of these files, from any mirror:',
    `  ${name} (${url})`,
    `    BLAKE2b-512 ${blake2b}`,
    ...(alternative ? [`  ${alternative.name} (${alternative.url})`, `    SHA-256 ${alternative.sha256}`] : []),
  ];
}

/** Runs a step that adds a contribution to a key, and prints that contribution. */
async function runStep(
  { key: zkey, out, threads }: { readonly key: string; readonly out: string; readonly threads: number | undefined },
  context: CommandContext,
  operation: (zkey: string, options: CeremonyOptions) => Promise<ContributionResult>,
): Promise<void> {
  await checkNewKey(out, context);
  const keyContext = { ...context, threads: parseThreads(threads) };
  const plain = await plainPath(zkey, 'zkey', context);
  const result = await runOnKey({ zkey }, keyContext, (options) => operation(plain, options));
  const index = result.contributions.length - 1;
  const added = result.contributions[index] as Contribution;
  context.terminal.result(
    { success: true, out, circuit_hash: toHex(result.circuitHash), contribution: contributionJson(added, index) },
    [`Wrote ${out}`, ...originLines(result), ...contributionLines(added, index)],
  );
  if (result.isFromCeremony) return;
  context.terminal.warn(
    `${zkey} does not come from a ceremony (it may be a development key), so ${out} can never be verified. To start a ceremony, run zkraft ceremony init --r1cs FILE --ptau FILE --out FILE`,
  );
}

const hashLines = (hash: Uint8Array): string[] => formatHashRows(hash).map((row) => `  ${row}`);

const originLines = ({ circuitHash }: Transcript, identity?: PtauIdentity): string[] => [
  ...(identity && identity.ptauFile !== UNRECOGNIZED_PTAU
    ? [`Powers of tau: the public file ${identity.ptauFile}`]
    : []),
  'Circuit hash:',
  ...hashLines(circuitHash),
];

const contributionLines = ({ name, hash, beacon }: Contribution, index: number): string[] => [
  `Contribution ${index + 1}${name ? `, named ${JSON.stringify(name)}` : ''}:`,
  ...hashLines(hash),
  ...(beacon ? [`  Beacon ${toHex(beacon.hash)}, hashed 2^${beacon.iterationsExp} times`] : []),
];

const contributionJson = ({ name, hash, beacon }: Contribution, index: number) => ({
  number: index + 1,
  name,
  hash: toHex(hash),
  beacon: beacon && { hash: toHex(beacon.hash), iterations_exp: beacon.iterationsExp },
});
