/** Entry point of a contender process of the contributors' benchmarks. */
import { serveContenders } from '../prover/contender-server.ts';

const CONTENDERS = {
  verify: async () => (await import('./verify.ts')).makeOurs,
  'snarkjs verify': async () => (await import('./verify.ts')).makeSnarkjs,
};

export type ContenderName = keyof typeof CONTENDERS;

serveContenders(CONTENDERS);
