/** The part of this directory that also runs in browsers. */

export { planWorkBytes, type QuotientPlan } from '../quotient.ts';
export * from './blind.ts';
export * from './circuit.ts';
export * from './key-checks.ts';
export * from './prove.ts';
