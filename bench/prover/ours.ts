/** Describes the backend and kernel tier that zkraft uses, for the benchmark report. */
import { VERSION } from '../../src/common/index.ts';
import type { Prover } from '../../src/prover/internal.ts';

export const describeOurs = ({ backend, kernel }: Pick<Prover, 'backend' | 'kernel'>): { name: string } => ({
  name: `zkraft ${VERSION} (${kernel ?? backend})`,
});
