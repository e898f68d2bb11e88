/**
 * A module preloaded into workers (`NODE_OPTIONS=--import`) that makes a worker report a proof of the test's choice.
 *
 * The test writes `{proof, publicSignals}` as JSON to the file named by SCENARIO_FAILPOINT. The next worker that
 * completes a task deletes the file and reports the proof and signals from that file. The substitution happens after
 * all of the worker's checks.
 */
import '../support/unbundled.ts';
import { existsSync, readFileSync, rmSync } from 'node:fs';
import { toBytesBE } from '../../src/common/index.ts';
import { TaskProof } from '../../src/common/rpc/index.ts';
import { proofToBytes } from '../../src/prover/formats/index.ts';

const file = process.env.SCENARIO_FAILPOINT ?? '';
const { encode } = TaskProof;

TaskProof.encode = (report, writer) => {
  if (existsSync(file)) {
    const { proof, publicSignals } = JSON.parse(readFileSync(file, 'utf8'));
    rmSync(file);
    Object.assign(report, {
      proof: proofToBytes(proof),
      publicSignals: publicSignals.map((signal: string) => toBytesBE(BigInt(signal))),
    });
  }
  return encode(report, writer);
};
