// Scripts run `node node_modules/snarkjs/cli.js`, so that they can pass options to Node.
import './build/cli.cjs';
