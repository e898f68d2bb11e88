/** `zkraft submit`: submits Merkle tasks or circuit inputs to a gateway and downloads their proofs. */

import type { Argv } from 'yargs';
import type {
  CircuitInput,
  CircuitTaskRequest,
  ExpectedSignals,
  MerkleTaskRequest,
  SubmitOptions,
  SubmittedTask,
  TreeSource,
} from '../../client/index.ts';
import type { JobOptions, JobSummary } from '../../client/node.ts';
import {
  AbortScope,
  checkOutputs,
  parseDurationMs,
  parseElement,
  parseIndices,
  parseTreeValue,
  shellPath,
  ZkraftError,
} from '../../common/index.ts';
import type { ArgsOf } from '../framework/command.ts';
import { readJson } from '../framework/inputs.ts';
import { parseDepth } from '../framework/numbers.ts';
import {
  METADATA_OPTION,
  metadataOf,
  rowOption,
  SKIP_REMOVED_OPTION,
  stringOption,
  usageError,
} from '../framework/options.ts';
import { readWitnessFile } from '../shared/keys/key-files.ts';
import { type GatewayContext, gatewayCommand, gatewayFlags, integerFlag } from '../shared/network/gateway-calls.ts';
import { failedRowPrinter, RESTART_OPTION, reportJob } from '../shared/proofs/job-report.ts';
import { ProofCollector } from '../shared/proofs/proof-collector.ts';
import { leafFileOf, leafFlags, memberColumnsOf, reportSkipped } from '../shared/trees/leaf-files.ts';
import { provableTree } from '../shared/trees/local-trees.ts';
import { readKey } from '../shared/trees/member-flags.ts';
import { indicesText, removedIndicesError, withMember } from '../shared/trees/members.ts';

const INLINE_LEAVES_MAX = 1000;

const submitFlags = (yargs: Argv<object>) =>
  leafFlags(gatewayFlags(yargs), [])
    .option('depth', stringOption('Tree depth for --leaves [default: chosen by the gateway]'))
    .option('tree', stringOption('ID or name of a stored tree'))
    .option('tree-version', stringOption('Version of the stored tree [default: the current version]'))
    .option('tag', stringOption('Use the version of --tree that has this tag'))
    .option('root', stringOption('Use the newest retained version of --tree that has this root'))
    .option('path', stringOption('File with the path of one leaf or key, from zkraft trees path'))
    .option('leaf', stringOption('Value of the leaf to prove; - reads standard input'))
    .option('row', rowOption())
    .option('index', stringOption('Leaf indices to prove as separate tasks, such as 3 or 0,3,5..9'))
    .option('indices', stringOption('Up to 1000 leaf indices to prove as one, faster batch'))
    .option('skip-removed', SKIP_REMOVED_OPTION)
    .option('key', stringOption('Key of a sparse --tree to prove; - reads standard input'))
    .option('items', stringOption('File of items, or of members with --column or --hash-columns: a job'))
    .option('circuit', stringOption('ID of a circuit, with --input, --inputs, --wtns or --template'))
    .option('input', stringOption('File with the input JSON for --circuit'))
    .option('inputs', stringOption('File with a JSON array of up to 1000 inputs (one batch)'))
    .option('wtns', stringOption('Witness file for --circuit, in place of --input'))
    .option('template', stringOption('File with paths, input and expected_public_signals as JSON'))
    .option('rows', stringOption('CSV or JSON Lines for $row.COLUMN: a resumable job'))
    .option('expected-public-signals', stringOption('File with a JSON array of signals (null: any) for each input'))
    .option('priority', { type: 'number', describe: 'Priority among your tasks, 0 (lowest) to 9 (highest)' })
    .option('pool', stringOption("Pool whose workers alone may prove it [default: the circuit's, if any]"))
    .option('expires-in', stringOption('Fail each task that is unfinished this long after its submission'))
    .option('metadata', METADATA_OPTION)
    .option('external-hash', stringOption('Public input that binds the proof, such as a message hash'))
    .option('circuit-version', stringOption('Digest of the circuit version to use'))
    .option('fresh', {
      type: 'boolean',
      default: false,
      describe: 'Create a new task even if an identical one exists',
    })
    .option('wait', {
      type: 'boolean',
      default: true,
      describe: 'Wait for the proofs; --no-wait exits after submitting',
    })
    .option('timeout', stringOption('Maximum time to wait [default: 10m, or no limit for a job]'))
    .option('out', stringOption('Directory for TASK_ID/, or for results.jsonl of a job'))
    .option('restart', RESTART_OPTION)
    .showHidden('help-all', 'Show help including advanced options')
    .hide('metadata')
    .hide('depth')
    .hide('root')
    .hide('skip-removed')
    .hide('tree-version')
    .hide('priority')
    .hide('pool')
    .hide('expires-in')
    .hide('wtns')
    .hide('circuit-version')
    .hide('expected-public-signals')
    .hide('restart')
    .hide('fresh')
    .hide('timeout')
    .hide('wait')
    .check(checkFlags)
    .example('$0 submit --circuit range --input input.json', 'Prove a registered circuit')
    .example(
      '$0 submit --circuit claim --template claim.json --rows list.csv --out ./job',
      'Prove a circuit for each row; run it again to resume',
    )
    .example('$0 submit --leaves examples/leaves.json --index 3', 'Prove one leaf of a small tree')
    .example('$0 submit --tree members --items items.csv --out ./job', 'Prove many items; run it again to resume');

type Args = ArgsOf<typeof submitFlags>;

export const submit = gatewayCommand(
  'submit',
  'Submit tasks to a gateway and wait for the proofs',
  submitFlags,
  async (argv, context) => {
    const { client } = context;
    const { circuit, template, rows, items, wait, out } = argv;
    const timeoutMs = parseDurationMs(argv.timeout ?? '10m', 'timeout');
    if (out !== undefined && (rows ?? items) !== undefined) {
      const { proveItems, proveRows, readTemplate } = await import('../../client/node.ts');
      const job = { ...sharedFields(argv), out, restart: argv.restart };
      const members = { ...memberColumnsOf(argv), items: items ?? '', external_hash: argv['external-hash'] };
      return await submitJob(argv, context, argv.timeout === undefined ? undefined : timeoutMs, async (options) =>
        circuit !== undefined && template !== undefined && rows !== undefined
          ? proveRows(client, { ...job, circuit_id: circuit, template: await readTemplate(template), rows }, options)
          : proveItems(client, { ...job, ...(await sourceOf(argv, context)), ...members }, options),
      );
    }
    const collector = new ProofCollector(context, { wait, timeoutMs, out });
    if (out !== undefined) await checkOutputs(out, {});
    return await collector.run(
      () =>
        circuit === undefined
          ? submitMerkle(argv, context, collector)
          : submitInputs(circuit, argv, context, collector),
      (id) => `run zkraft tasks show ${id} --json`,
    );
  },
);

/** Submits the Merkle tasks of `--leaf`, `--row`, `--index`, `--indices`, `--key` or `--path`, and returns the exit code. */
async function submitMerkle(argv: Args, context: GatewayContext, collector: ProofCollector): Promise<number> {
  const { client } = context;
  const common = { ...sharedFields(argv), fresh: argv.fresh, external_hash: argv['external-hash'] };
  const root = rootOf(argv);
  if (argv.indices !== undefined) {
    const indices = parseIndices(argv.indices, 'indices');
    const selected = await sourceOf(argv, context);
    const source = argv['skip-removed'] ? await pinned(selected, context) : selected;
    async function submitBatch(leafIndices: number[]): Promise<SubmittedTask> {
      return await client.submitMerkleBatch({ ...common, ...source, leaf_indices: leafIndices });
    }
    let proved = indices;
    const batch = await submitBatch(indices).catch((thrown: unknown) => {
      const rejected = ZkraftError.from(thrown).details.rejected_items ?? [];
      const removed = new Set(
        rejected.flatMap(({ position, code }) => (code === 'invalid_leaf' ? (indices[position] as number) : [])),
      );
      if (removed.size === 0) throw thrown;
      proved = indices.filter((index) => !removed.has(index));
      if (!argv['skip-removed'] || proved.length === 0) throw removedIndicesError([...removed], proved.length === 0);
      context.terminal.warn(`the batch skips ${indicesText([...removed], Infinity)}, where the tree has no member.`);
      return submitBatch(proved);
    });
    return await collector.collectBatch(
      batch,
      proved.map((leafIndex) => ({ leafIndex, root })),
    );
  }
  if (argv.path !== undefined) return await submitPath(argv.path, argv, context, collector);
  if ((argv.leaf ?? argv.row) !== undefined) {
    const submitMember = (options: SubmitOptions) =>
      withMember(argv, context, async (leaf) =>
        client.submitMerkleTask({ ...common, leaf, ...(await sourceOf(argv, context)) }, options),
      );
    return await collector.collectTask(submitMember, { root });
  }
  const requests = await singleRequests(argv, context);
  const requested = requests.map(({ leaf_index: leafIndex }) => ({ leafIndex, root }));
  const [first, second] = requests;
  if (first !== undefined && second === undefined) {
    const submitOne = (options: SubmitOptions) => client.submitMerkleTask({ ...common, ...first }, options);
    return await collector.collectTask(submitOne, { leafIndex: first.leaf_index, root });
  }
  const submitted = [];
  for (const request of requests)
    submitted.push(collector.track(await client.submitMerkleTask({ ...common, ...request })));
  return await collector.collectTasks(submitted, requested);
}

const sharedFields = (argv: Args) => ({
  circuit_version: argv['circuit-version'],
  priority: argv.priority,
  pool: argv.pool,
  expires_in: argv['expires-in'],
  metadata: metadataOf(argv.metadata),
});

function checkFlags(argv: Readonly<Record<string, unknown>>): true {
  const given = (...flags: string[]): number => flags.filter((flag) => argv[flag] !== undefined).length;
  const selections = given('leaf', 'row', 'index', 'indices', 'key', 'items');
  const rules: readonly (readonly [isBroken: unknown, message: string])[] = [
    [
      given('circuit', 'tree', 'leaves', 'path') !== 1,
      'specify exactly one of --circuit, --tree, --leaves and --path; to use a tree in a circuit, name it in the paths of --template',
    ],
    [
      given('circuit') && given('input', 'inputs', 'wtns', 'template') !== 1,
      '--circuit requires exactly one of --input, --inputs, --wtns and --template',
    ],
    [
      given('circuit') && selections + given('external-hash'),
      '--leaf, --row, --index, --indices, --key, --items and --external-hash apply only to Merkle tasks, so use --template and --rows with --circuit',
    ],
    [
      !given('circuit') && given('input', 'inputs', 'wtns', 'template', 'expected-public-signals'),
      '--input, --inputs, --wtns, --template and --expected-public-signals require --circuit',
    ],
    [given('rows') && !given('template'), '--rows requires --circuit and --template'],
    [
      given('template', 'expected-public-signals') === 2,
      'put expected_public_signals in the template, and omit --expected-public-signals',
    ],
    [
      given('path') && selections > 0,
      '--path selects its own leaf, so omit --leaf, --row, --index, --indices, --key and --items',
    ],
    [
      !given('path', 'circuit') && selections !== 1,
      'specify exactly one of --leaf, --index, --indices, --row, --key and --items',
    ],
    [given('key') && !given('tree'), '--key requires --tree, the ID or name of a stored sparse tree'],
    [given('tree-version') && !given('tree'), '--tree-version requires --tree'],
    [given('root') && !given('tree'), '--root requires --tree; to check the root of --leaves, use --resulting-root'],
    [given('root', 'tree-version') === 2, '--root selects a version, so omit --tree-version'],
    [given('tag') && !given('tree'), '--tag requires --tree; in a template, give a path the field tree_tag'],
    [given('tag') && given('root', 'tree-version'), '--tag selects a version, so omit --root and --tree-version'],
    [given('depth') && !given('leaves'), '--depth requires --leaves; a stored tree or a path has its own depth'],
    [given('items', 'rows') && !given('out'), '--items and --rows require --out, the directory for the results'],
    [given('items', 'rows') && !argv.wait, 'a job submits its rows gradually, so omit --no-wait'],
    [argv.fresh && given('items', 'rows'), 'to prove the rows of a job again, use --restart in place of --fresh'],
    [argv.restart && !given('items', 'rows'), '--restart requires --rows or --items; to repeat a task, use --fresh'],
  ];
  const broken = rules.find(([isBroken]) => isBroken);
  if (broken !== undefined) throw usageError(`${broken[1]} (see zkraft submit --help)`);
  return true;
}

const rootOf = ({ root }: Args): bigint | undefined =>
  root === undefined ? undefined : parseElement(root, '--root', 'usage');

/** Returns the field that selects the version of `--tree`. */
function versionOf(argv: Args) {
  if (argv.tag !== undefined) return { tree_tag: argv.tag };
  return argv.root === undefined ? { version: integerFlag(argv, 'tree-version') } : { root: rootOf(argv) };
}

/** Returns a source that has the same leaves in several requests, even if its tree changes or its tag moves. */
async function pinned(source: TreeSource, { client }: GatewayContext): Promise<TreeSource> {
  if (source.tree_id === undefined || (source.version ?? source.root) !== undefined) return source;
  const { tree_id: treeId, version } = await client.getTree(source.tree_id, { tag: source.tree_tag });
  return { tree_id: treeId, version };
}

async function sourceOf(argv: Args, context: GatewayContext): Promise<TreeSource> {
  if (argv.tree !== undefined) return { tree_id: argv.tree, ...versionOf(argv) };
  const depth = argv.depth === undefined ? undefined : parseDepth(argv.depth, 'depth');
  const leaves: bigint[] = [];
  const file = await leafFileOf(argv, context.terminal).open();
  for await (const batch of file.batches()) {
    if (leaves.length + batch.length > INLINE_LEAVES_MAX) {
      const word = shellPath(argv.leaves as string);
      throw new ZkraftError('invalid_leaves', `--leaves ${argv.leaves} has more than ${INLINE_LEAVES_MAX} leaves`, {
        field: 'leaves',
        remedy: `store them with zkraft trees import TREE --leaves ${word} and use --tree, or compute a path with zkraft trees path --leaves ${word} --index N --out FILE and use --path`,
      });
    }
    leaves.push(...batch);
  }
  if (argv['resulting-root'] === undefined && Object.keys(file.exported).length === 0) return { leaves, depth };
  // Send the depth of the tree that was checked.
  return { leaves, depth: (await provableTree({ ...argv, threads: 0 }, context)).depth };
}

/** Submits the saved path of a leaf or a key, and returns the exit code. */
async function submitPath(file: string, argv: Args, { client }: GatewayContext, collector: ProofCollector) {
  const { pathFromJson, sparseCircuitId, sparseInput, sparsePathFromJson } = await import('../../prover/internal.ts');
  const json = await readJson(file, 'path');
  const common = { ...sharedFields(argv), fresh: argv.fresh };
  const lookup = sparsePathFromJson(json);
  if (lookup !== undefined) {
    const input = sparseInput(lookup, parseTreeValue(argv['external-hash'] ?? 0n, '--external-hash')) as CircuitInput;
    const request = { ...common, circuit_id: sparseCircuitId(lookup.siblings.length), input };
    return await collector.collectTask((options) => client.submitProof(request, options), {});
  }
  const { leafIndex, ...path } = pathFromJson(json);
  const request = { ...common, external_hash: argv['external-hash'], path: { ...path, leaf_index: leafIndex } };
  return await collector.collectTask((options) => client.submitMerkleTask(request, options), { leafIndex });
}

/** Returns the requests for `--key` or `--index`. Requests for a stored tree all use the same version. */
async function singleRequests(argv: Args, context: GatewayContext): Promise<MerkleTaskRequest[]> {
  if (argv.tree !== undefined && argv.key !== undefined)
    return [{ tree_id: argv.tree, ...versionOf(argv), key: await readKey(argv.key, context) }];
  const indices = parseIndices(argv.index ?? '', 'index');
  const selected = await sourceOf(argv, context);
  const source = indices.length > 1 ? await pinned(selected, context) : selected;
  return indices.map((leafIndex) => ({ ...source, leaf_index: leafIndex }));
}

/** Runs or resumes the job for `--rows` or `--items`. Returns the exit code. */
async function submitJob(
  { restart, rows, items, 'allow-non-addresses': allowNonAddresses }: Args,
  context: GatewayContext,
  timeoutMs: number | undefined,
  run: (options: JobOptions) => Promise<JobSummary>,
): Promise<number> {
  const { terminal } = context;
  const deadline = new AbortScope(context.signal, timeoutMs);
  const { signal } = deadline;
  const progress = terminal.progress('Proving');
  let proved = 0;
  let waitingReason: string | undefined;
  let startMs: number | undefined;
  const running = run({
    signal,
    hashRows: async (values, arity) => await (await import('../../prover/internal.ts')).hashRows(values, arity),
    allowNonAddresses,
    onWarning: (message) => terminal.warn(message),
    onSkipped: (report, isCertain) => reportSkipped(terminal, { report, isCertain }),
    onRowFailed: failedRowPrinter(terminal, rows ?? items ?? ''),
    onProgress: (job) => {
      proved = job.proved;
      const isWaiting = job.waitingReason !== undefined;
      if (isWaiting && job.waitingReason !== waitingReason) terminal.note(`Waiting: ${job.waitingReason}`);
      waitingReason = job.waitingReason;
      // The proofs of an earlier run's batches arrive all at once, and must not count towards the rate.
      startMs ??= performance.now();
      const seconds = Math.max(1, (performance.now() - startMs) / 1000);
      progress.count(proved, job.total - job.failed, 'proofs', isWaiting ? 0 : (proved - job.kept) / seconds);
    },
  }).finally(() => deadline.release());
  const summary = await running.catch((cause: unknown) => {
    if (!signal.aborted) throw cause;
    // Before its first proof, a restart may not yet have replaced the old job.
    const message = `the job ${deadline.isTimedOut ? 'reached --timeout' : 'was interrupted'}`;
    const remedy = `run the same command ${restart && proved > 0 ? 'without --restart ' : ''}to resume it`;
    throw new ZkraftError(deadline.isTimedOut ? 'request_timeout' : 'cancelled', message, { cause, remedy });
  });
  // No change to the tree makes an invalid leaf, such as the zero value, provable.
  if (summary.failures.every(({ code }) => code === 'invalid_leaf')) return reportJob(terminal, summary, {}, []);
  return reportJob(terminal, summary, {}, [
    'Also add --restart after you change the template, the circuit or a tree, for example to add a missing member.',
    ...(summary.trees.length === 0
      ? []
      : ['If the rows have changed since a tree was imported from them, first repeat that import with --sync.']),
  ]);
}

/** Submits `--input`, `--inputs`, `--wtns` or `--template` and returns the exit code. The SDK and the gateway validate them. */
async function submitInputs(circuitId: string, argv: Args, context: GatewayContext, collector: ProofCollector) {
  const { client } = context;
  const read = async <T>(flag: 'input' | 'inputs' | 'expected-public-signals') => {
    const path = argv[flag];
    return (path === undefined ? undefined : await readJson(path, flag)) as T;
  };
  const common = { ...sharedFields(argv), circuit_id: circuitId, fresh: argv.fresh };
  if (argv.template !== undefined) {
    const { readTemplate } = await import('../../client/node.ts');
    const request = { ...common, ...(await readTemplate(argv.template)) } as CircuitTaskRequest;
    if (JSON.stringify([request.paths, request.input, request.expected_public_signals]).includes('"$row.')) {
      throw usageError('--template refers to $row, so add --rows FILE and --out DIR', 'rows');
    }
    const requested = Array.isArray(request.expected_public_signals)
      ? { expected: request.expected_public_signals }
      : {};
    return await collector.collectTask((options) => client.submitProof(request, options), requested);
  }
  if (argv.inputs === undefined) {
    const expected = await read<ExpectedSignals | undefined>('expected-public-signals');
    const given =
      argv.wtns === undefined
        ? { input: await read<CircuitInput>('input') }
        : { witness: await readWitnessFile(argv.wtns, 'wtns') };
    const request = { ...common, ...given, expected_public_signals: expected };
    return await collector.collectTask((options) => client.submitProof(request, options), { expected });
  }
  const inputs = await read<CircuitInput[]>('inputs');
  const expected = await read<ExpectedSignals[] | undefined>('expected-public-signals');
  const batch = await client.submitProof({ ...common, inputs, expected_public_signals: expected });
  const requested = inputs.map((_, i) => ({ expected: expected?.[i] }));
  return await collector.collectBatch(batch, requested);
}
