#!/usr/bin/env node
// Runs the command of the original snarkjs, which does not export this file.
require(require('node:path').join(require.resolve('snarkjs-original'), '../cli.cjs'));
