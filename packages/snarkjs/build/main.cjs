module.exports = require('../dist/bundles/snarkjs.cjs');
