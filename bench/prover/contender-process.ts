/** Entry point of a contender process of `zkraft bench`. */
import { serveContenders } from './contender-server.ts';

const CONTENDERS = {
  'circuit witness': async () => (await import('../circuits/warm.ts')).makeCalculator,
  circuit: async () => (await import('../circuits/warm.ts')).makeOurs,
  'snarkjs circuit': async () => (await import('../circuits/warm.ts')).makeSnarkjs,
  hash: async () => (await import('./hash/ours.ts')).makeOurs,
  'circomlibjs hash': async () => (await import('./hash/baseline.ts')).makeBaseline,
};

serveContenders(CONTENDERS);
