/** The master key that test fixtures use by default. */

/** The test master key in hexadecimal, for the ZKRAFT_ENCRYPTION_KEY environment variable. */
export const ZKRAFT_ENCRYPTION_KEY = '7e57'.repeat(16);

/** The test master key in the form that the `encryptionKeys` option of `openStore` takes. */
export const encryptionKeys = [Buffer.from(ZKRAFT_ENCRYPTION_KEY, 'hex')];
