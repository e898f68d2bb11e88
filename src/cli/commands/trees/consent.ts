/** Asks before a command makes a change that the gateway refuses without consent. */
import type { Tree } from '../../../client/index.ts';
import { type Consent, consentTo, describeConcerns, lacksConsent, ZkraftError } from '../../../common/index.ts';
import type { GatewayContext } from '../../shared/network/gateway-calls.ts';
import { confirm } from './output.ts';

interface Consents extends Consent {
  readonly delete_tagged?: boolean;
}

/** What `--yes` allows. Each request takes the fields that apply to it. */
const ALL_CONSENTS: Consents = { restore_members: true, reuse_positions: true, delete_tagged: true };

/** Returns what to ask after a refusal, and the consent that the answer gives, or undefined if none would help. */
function questionOf(error: ZkraftError): { problem: string; question: string; consent: Consents } | undefined {
  const { code, problem, details } = error;
  if (code === 'tree_has_tags') return { problem, question: 'Delete the tree?', consent: { delete_tagged: true } };
  if (code === 'rollback_restores_members')
    return { problem, question: 'Roll the tree back?', consent: { restore_members: true } };
  if (!lacksConsent(error)) return undefined;
  return { problem: describeConcerns('the change', details), question: 'Apply it?', consent: consentTo(details) };
}

/**
 * Makes a change. If it needs consent and `--yes` is absent, asks at a terminal, and otherwise rejects. The answer covers
 * only the tree that the question was about, so `change` must require the version of `asked`. Reading that needs the read scope.
 */
export async function withConsent<Result>(
  argv: { readonly tree: string; readonly yes?: boolean | undefined },
  context: GatewayContext,
  change: (consent: Consents, asked?: Tree) => Promise<Result>,
): Promise<Result> {
  if (argv.yes) return await change(ALL_CONSENTS);
  const { isTTY } = process.stdin;
  const asked = isTTY ? await context.client.getTree(argv.tree).catch(() => undefined) : undefined;
  try {
    return await change({});
  } catch (thrown) {
    const error = ZkraftError.from(thrown);
    const asking = questionOf(error);
    if (!asking) throw thrown;
    const { problem, question, consent } = asking;
    if (!isTTY) {
      const remedy = 'to confirm that, add --yes';
      throw new ZkraftError(error.code, problem, { field: 'yes', remedy, details: error.details, cause: thrown });
    }
    if (!(await confirm([`${problem}.`, question], context)))
      throw new ZkraftError('cancelled', 'the change was not confirmed, so nothing was changed');
    return await change(consent, asked);
  }
}
