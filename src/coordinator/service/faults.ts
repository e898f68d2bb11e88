/**
 * Decides what a worker's failure report means for the task and for its circuit.
 *
 * The leader cannot check an input or circuit fault without running the circuit's witness calculator, so the leader
 * requires a second identity to confirm the fault, if another eligible identity exists.
 */
import { ERROR_TABLE, type ErrorCode, explainCode, FairCache, type Logger } from '../../common/index.ts';
import type { CacheSpace } from '../../common/rpc/index.ts';
import {
  CacheSpaceError,
  CHECK_CAUSES,
  describeCallers,
  isCacheSpaceCode,
  signalLabel,
  TEMPLATE_NAME,
} from '../../prover/internal.ts';
import { claimsUnprovable, type Failure, type FaultLocation, isDefiniteClaim } from '../../tasks/index.ts';
import type { CircuitCatalog } from '../circuits.ts';
import { hasExternalProver, type Worker } from '../state/index.ts';

/**
 * The leader's decision on a reported fault. With `retry`, another worker attempts the task. The task fails with
 * `confirmed` (two identities agree) and with `unconfirmed` (no other identity is left to confirm the fault).
 */
export type FaultVerdict = 'retry' | 'confirmed' | 'unconfirmed';

type Reporter = Pick<Failure, 'identity' | 'invitation'>;

/**
 * Decides whether a claim that a task is unprovable fails the task. `able` lists the workers that could run the task.
 *
 * Two identities that agree fail the task, unless a worker is left whose attempt would say more. One person can control
 * all workers of an invitation, so a worker of another invitation would say more than two of the same one. An external
 * prover cannot tell why it failed, so a built-in prover would say more than any number of external ones.
 */
export function evaluateClaim(
  report: Failure,
  earlier: readonly Failure[],
  able: Iterable<Reporter & Pick<Worker, 'backends'>>,
): FaultVerdict {
  const claims = earlier.filter((failure) => claimsUnprovable(failure) && failure.identity !== report.identity);
  const agreeing = claims.filter(({ fault }) => fault === report.fault);
  const claimants = new Set([report, ...claims].map(({ identity }) => identity));
  const isUnrelated = ({ invitation }: Reporter): boolean => invitation !== report.invitation;
  const needsOtherInvitation = !agreeing.some(isUnrelated);
  const needsBuiltInProver = !isDefiniteClaim(report);
  if (!needsOtherInvitation && !needsBuiltInProver) return 'confirmed';
  for (const worker of able) {
    const wouldSayMore =
      agreeing.length === 0 ||
      (needsOtherInvitation && isUnrelated(worker)) ||
      (needsBuiltInProver && !hasExternalProver(worker));
    if (!claimants.has(worker.identity) && wouldSayMore) return 'retry';
  }
  return agreeing.length > 0 ? 'confirmed' : 'unconfirmed';
}

/** Keeps a message within the 500 characters that the replicated state stores. */
const CALLERS_CHARS_MAX = 280;
const FIELD = /^[A-Za-z_$][\w$.[\]]{0,95}$/;

/**
 * Builds the task's error message for an input or circuit fault. Omits any worker-supplied template or field name that
 * is not a short identifier.
 */
export function describeClaim(
  code: ErrorCode,
  { template = '', line, callers = [], field = '', expectedValues, signalPosition, reason }: FaultLocation,
  publicSignals?: readonly string[],
): string {
  if (code === 'invalid_input' && FIELD.test(field) && expectedValues !== undefined) {
    if (expectedValues === 0) return `${field} is not an input of this circuit; check the name of the signal`;
    const hint = field === 'input' ? '; check whether a signal is missing' : '';
    return `${field} has the wrong number of values: the circuit expects ${expectedValues}${hint}`;
  }
  const places = [
    ...(TEMPLATE_NAME.test(template) && line !== undefined
      ? [`template ${template}, line ${line}${describeCallers(callers, CALLERS_CHARS_MAX)}`]
      : []),
    ...(FIELD.test(field) ? [`field ${field}`] : []),
    ...(signalPosition === undefined ? [] : [signalLabel(signalPosition, publicSignals)]),
  ];
  const [, cause] = Object.entries(CHECK_CAUSES).find(([known]) => known === reason) ?? [];
  const text = cause === undefined ? ERROR_TABLE[code].text : `With these inputs, ${cause}.`;
  if (places.length > 0) return `${text} Location: ${places.join('; ')}.`;
  return cause === undefined ? explainCode(code) : text;
}

/** Builds the task's error message for a worker or infrastructure fault. */
export function describeFailure(code: ErrorCode, workerId: string, space: CacheSpace | undefined): string {
  if (space === undefined || !isCacheSpaceCode(code))
    return `${explainCode(code)} See the log of worker ${workerId} for details.`;
  const { message } = new CacheSpaceError(code, Number(space.neededBytes), Number(space.availableBytes));
  return `on worker ${workerId}, ${message}`;
}

/** A circuit version is suspended after this many calls to `recordFault` with no accepted proof between them. */
const CIRCUIT_FAULTS_MAX = 3;

/** Suspends registered circuit versions that keep failing. The fault counts are reset when the leader changes. */
export class CircuitSuspender {
  readonly #catalog: Pick<CircuitCatalog, 'cached' | 'suspend' | 'markProved'>;
  readonly #logger: Logger;
  readonly #faults = new FairCache<number>({ max: 4_096 });

  constructor(catalog: Pick<CircuitCatalog, 'cached' | 'suspend' | 'markProved'>, logger: Logger) {
    this.#catalog = catalog;
    this.#logger = logger;
  }

  recordSuccess(digest: string, usedCalculator: boolean): void {
    this.#faults.delete(digest);
    if (!usedCalculator) return;
    this.#catalog.markProved(digest).catch((error: unknown) => {
      this.#logger.warn(
        { circuit_version: digest, err: error },
        'could not store that a circuit version has produced a proof; will retry at its next proof',
      );
    });
  }

  /** Counts a circuit fault, and suspends a registered version at `CIRCUIT_FAULTS_MAX` faults. Never rejects. */
  async recordFault(digest: string, code: ErrorCode): Promise<void> {
    const circuit = this.#catalog.cached(digest);
    if (circuit === undefined || circuit.owner === undefined || circuit.isSuspended) return;
    const faults = (this.#faults.get(digest) ?? 0) + 1;
    this.#faults.set(digest, faults, circuit.owner);
    if (faults !== CIRCUIT_FAULTS_MAX) return;
    const fields = { circuit: circuit.circuitId, circuit_version: digest, code };
    try {
      await this.#catalog.suspend(
        digest,
        `${faults} consecutive tasks failed with a circuit fault (last error: ${code})`,
      );
      this.#faults.delete(digest);
      this.#logger.warn(fields, 'suspended a circuit version after repeated circuit faults');
    } catch (error) {
      this.#faults.set(digest, faults - 1, circuit.owner);
      this.#logger.warn({ ...fields, err: error }, 'could not suspend a circuit version; will retry at its next fault');
    }
  }
}
