const MODULE = new URL('../../src/launch/gc-tuning.js', import.meta.url);

/** The source of a module that tunes the garbage collector as a coordinator does. */
export const TUNE = `import * as v8 from ${JSON.stringify(MODULE.href)}; v8.keepHeapSmall(); v8.keepPausesShort();`;
