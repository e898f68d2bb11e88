/** Entry point of a contender process of `zkraft bench`. */
import { serveContenders } from './contender-server.ts';

const CONTENDERS = {
  prove: async () => (await import('./prove/ours.ts')).makeOurs,
  'snarkjs prove': async () => (await import('./prove/snarkjs.ts')).makeSnarkjs,
  batch: async () => (await import('./batch/ours.ts')).makeBatch,
  'snarkjs batch': async () => (await import('./batch/snarkjs.ts')).makeSnarkjsBatch,
  append: async () => (await import('./append/ours.ts')).makeOurs,
  'snarkjs append': async () => (await import('./append/snarkjs.ts')).makeSnarkjsAppend,
  verify: async () => (await import('./verify/ours.ts')).makeSingle,
  'verify batch': async () => (await import('./verify/ours.ts')).makeBatch,
  'snarkjs verify': async () => (await import('./verify/snarkjs.ts')).makeSnarkjs,
  'circuit witness': async () => (await import('../circuits/warm.ts')).makeCalculator,
  circuit: async () => (await import('../circuits/warm.ts')).makeOurs,
  'snarkjs circuit': async () => (await import('../circuits/warm.ts')).makeSnarkjs,
  hash: async () => (await import('./hash/ours.ts')).makeOurs,
  'circomlibjs hash': async () => (await import('./hash/baseline.ts')).makeBaseline,
};

export type ContenderName = keyof typeof CONTENDERS;

serveContenders(CONTENDERS);
