/** `zkraft trees prove`: proves the changes of a stored or local tree, as a chain of proofs. */
import type { Batch } from '../../../client/index.ts';
import { parseDurationMs, ZkraftError } from '../../../common/index.ts';
import { defineCommand } from '../../framework/command.ts';
import { METADATA_OPTION, metadataOf, stringOption, usageError } from '../../framework/options.ts';
import { checkOut } from '../../framework/outputs.ts';
import { connect, integerFlag } from '../../shared/network/gateway-calls.ts';
import { CHAIN_OUTPUT, ProofCollector } from '../../shared/proofs/proof-collector.ts';
import { optionalTreeArgument } from './flags.ts';
import { LOCAL_CHAIN_FLAGS, localChainFlags, proveLocalChain } from './local-chains.ts';

const STORED_CHAIN_FLAGS = [
  'from',
  'to',
  'tag',
  'task',
  'circuit-version',
  'priority',
  'pool',
  'metadata',
  'wait',
  'timeout',
];

export const prove = defineCommand(
  'prove [tree]',
  'Prove the changes of a tree, as a chain of proofs',
  (yargs) =>
    optionalTreeArgument(localChainFlags(yargs), STORED_CHAIN_FLAGS, LOCAL_CHAIN_FLAGS)
      .option('from', stringOption('Version at which the chain starts [default: the version before --to]'))
      .option('to', stringOption('Version at which the chain ends [default: the current version]'))
      .option('tag', { ...stringOption('End the chain at the version that has this tag'), conflicts: 'to' })
      .option('task', {
        ...stringOption('Resume this chain instead, and resubmit its failed and cancelled links'),
        conflicts: ['from', 'to', 'tag', 'circuit-version', 'priority', 'pool', 'metadata'],
      })
      .option('circuit-version', stringOption('Digest of a circuit version to use for the links of its type'))
      .option('priority', { type: 'number', describe: 'Scheduling priority, 0 (lowest) to 9 (highest)' })
      .option('pool', stringOption("Pool whose workers alone may prove it [default: its circuits', if any]"))
      .option('metadata', METADATA_OPTION)
      .option('wait', { type: 'boolean', describe: 'Wait for the proofs (default); --no-wait exits after submitting' })
      .option('timeout', stringOption('Maximum time to wait [default: 1h]'))
      .option('out', stringOption('Write the links, proofs and calldata to this file'))
      .hide('sequence')
      .hide('circuits')
      .hide('threads')
      .hide('config')
      .hide('circuit-version')
      .hide('priority')
      .hide('pool')
      .hide('metadata')
      .hide('wait')
      .hide('timeout')
      .example('$0 trees prove members --from 0 --out chain.jsonl', 'Prove all changes of a stored tree')
      .example(
        '$0 trees prove --depth 20 --append examples/leaves.json --out chain.jsonl',
        'Prove a first append locally',
      ),
  async (argv, context) => {
    const { tree } = argv;
    await checkOut({ path: argv.out, ...CHAIN_OUTPUT }, context.terminal);
    if (tree === undefined) return await proveLocalChain(argv, context);
    const client = await connect(argv, context.signal);
    const { wait = true, out, priority, 'circuit-version': circuitVersion } = argv;
    const from = integerFlag(argv, 'from');
    const to = integerFlag(argv, 'to');
    const timeoutMs = parseDurationMs(argv.timeout ?? '1h', 'timeout');
    const collector = new ProofCollector({ ...context, client }, { wait, timeoutMs, out });
    const collect = (work: () => Promise<number>) =>
      collector.run(work, (id) => `run zkraft trees prove ${tree} --task ${id}`);
    const { tree_id: treeId, version } = await client.getTree(tree);
    if (argv.task === undefined) {
      if (from !== undefined && from > version) {
        const message = `--from ${from} is beyond the current version of the tree, which is ${version}`;
        throw new ZkraftError('tree_version_not_found', message, {
          field: 'from',
          remedy: 'see zkraft trees versions',
        });
      }
      const tagged = argv.tag === undefined ? undefined : await client.getTree(treeId, { tag: argv.tag });
      const toVersion = to ?? tagged?.version ?? version;
      const request = {
        tree_id: treeId,
        from_version: from ?? Math.max(0, toVersion - 1),
        to_version: toVersion,
        priority,
        pool: argv.pool,
        metadata: metadataOf(argv.metadata),
        circuit_version: circuitVersion,
      };
      return await collect(async () => {
        const { task_id: taskId } = collector.track(await client.submitTransition(request));
        return await collector.collectChain(await client.getTask<Batch>(taskId), { retries: false });
      });
    }
    const chain = await client.getTask<Batch>(await client.resolveTaskId(argv.task));
    if (chain.from_version !== undefined && chain.tree_id === treeId)
      return await collect(() => collector.collectChain(chain, { retries: true }));
    const message = `--task is not a transition chain of ${tree}`;
    const remedy = 'use an ID from zkraft trees prove or zkraft trees versions';
    throw usageError(message, 'task', remedy);
  },
);
