import assert from 'node:assert/strict';
import { test } from 'node:test';
import { putBuiltInKeys, putMerkleKeys } from '../support/shared-keys.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

/** SHA-256 of the .r1cs file of one circuit of each family, as the first release compiled it. A ceremony key depends on that file. */
const R1CS_DIGESTS = {
  'merkle-4': 'ae505f171d73b502ce72959ace6b8c52adc03ea5350df819e9dc2cdc2f82c2ce',
  'merkle-sparse-4': '220635e52878bc3f3a87b5552cd23545f9a0acb21e4c750f554af71dd0d98396',
  'merkle-append-4-4': '6730dbe10247410f946b48a60147074ca3dd204fe23162d24f677b58c78675c7',
  'merkle-update-4-2': 'e85845b5e57409cf8dd8037d4da2c0ecc7df14dc9ba595489f59c90e7100d29f',
};

for (const [circuitId, digest] of Object.entries(R1CS_DIGESTS)) {
  test(`${circuitId} has the constraints of the first release`, async () => {
    const { manifest } = await putBuiltInKeys(await putMerkleKeys(temporaryDirectory('keys'), []), circuitId);
    assert.equal(manifest.files.r1cs?.digest, digest);
  });
}
