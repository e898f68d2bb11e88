// A literal `require` loads snarkjs on first use and synchronously, works under Jest, and is found by file tracers.
module.exports = () => require('snarkjs');
