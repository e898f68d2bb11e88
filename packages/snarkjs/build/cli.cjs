#!/usr/bin/env node
require('../dist/bundles/snarkjs-command.cjs');
