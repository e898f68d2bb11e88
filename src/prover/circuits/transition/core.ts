/** The browser-safe subset of the transition library, which `zkraft/verifier` exports. */
export { linkPublicSignals, type TransitionLink, transitionCalldata } from './link.ts';
export { emptyTransitionState, type LinkClaim, type TransitionState, verifyTransition } from './verify.ts';
