/** Corrects the Solidity verifiers of snarkjs 0.7. */

const PUBLIC_VERIFY = /^( *function verifyProof\(.*\)) public (?=view returns \(bool\) \{)/m;
const ASSEMBLY_RETURN = /\breturn\(0, ?0x20\)/;

/**
 * Declares `verifyProof` as `external` in a verifier of snarkjs, or in its template. The ABI stays the same. Any other text
 * is returned unchanged.
 *
 * The function's assembly ends the whole call. If a derived contract could call the function internally, the rest of the
 * caller, including its check of the result, would never run, and the call would succeed with any proof.
 */
export const withExternalVerify = (source: string): string =>
  ASSEMBLY_RETURN.test(source) ? source.replace(PUBLIC_VERIFY, '$1 external ') : source;
