/**
 * A fixture that holds a CLI-generated proof, its circuit files and its inputs in a temporary directory. The fixture
 * also builds the `zkraft prove` and `zkraft verify` arguments that refer to these files.
 */
import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { openDirectoryArtifacts } from '../../src/prover/index.ts';
import { callCli } from '../support/cli.ts';
import { putMerkleKeys } from '../support/shared-keys.ts';
import { snarkjsVerify } from '../support/snarkjs-oracle.ts';

export interface ProofJson {
  pi_a: string[];
  pi_b: string[][];
  pi_c: string[];
  protocol: string;
  curve: string;
}

export class ProofFiles {
  readonly directory = mkdtempSync(join(tmpdir(), 'zkraft-cli-'));
  readonly data = ['--data-dir', this.pathOf('data')];
  proof!: ProofJson;
  signals: string[] = [];
  zkey = new Uint8Array();
  wasm = new Uint8Array();
  input: Record<string, unknown> = {};

  static async make(): Promise<ProofFiles> {
    const files = new ProofFiles();
    await files.#make();
    return files;
  }

  pathOf(name: string): string {
    return join(this.directory, name);
  }

  file(name: string, content: string | Uint8Array): string {
    writeFileSync(this.pathOf(name), content);
    return this.pathOf(name);
  }

  json(name: string, value: unknown): string {
    return this.file(name, JSON.stringify(value));
  }

  verifyArgs(files: { vkey?: string; proof?: string; public?: string } = {}): string[] {
    const { vkey = this.pathOf('out/verification_key.json') } = files;
    const { proof = this.pathOf('out/proof.json'), public: signals = this.pathOf('out/public.json') } = files;
    return ['verify', '--vkey', vkey, '--proof', proof, '--public', signals, '--json'];
  }

  proveArgs(files: { zkey?: string; wasm?: string; input?: string } = {}): string[] {
    const { zkey = this.pathOf('c.zkey'), wasm = this.pathOf('c.wasm'), input = this.pathOf('input.json') } = files;
    return this.customArgs('--zkey', zkey, '--wasm', wasm, '--input', input);
  }

  /**
   * Builds a `zkraft prove` command that writes to `generic/`. The command disables proving threads, because threads
   * are slow to start.
   */
  customArgs(...flags: string[]): string[] {
    return ['prove', ...flags, '--out', this.pathOf('generic'), '--threads', '0', ...this.data, '--json'];
  }

  /** Uses snarkjs to verify the files that `zkraft prove` wrote to `generic/`, and removes them. */
  async assertWrittenProof(publicSignals: readonly unknown[]): Promise<void> {
    const read = (name: string) => JSON.parse(readFileSync(this.pathOf(`generic/${name}.json`), 'utf8'));
    assert.deepEqual(read('public'), publicSignals);
    assert.ok(await snarkjsVerify(read('verification_key'), read('public'), read('proof')));
    rmSync(this.pathOf('generic'), { recursive: true });
  }

  remove(): void {
    rmSync(this.directory, { recursive: true, force: true });
  }

  async #make(): Promise<void> {
    await putMerkleKeys(this.pathOf('data/artifacts'), [4]);
    const leaves = this.file('leaves.txt', '# three leaves\n11\n0x16\n33\n');
    const leafArgs = ['--leaves', leaves, '--index', '1', '--depth', '4', '--json'];
    const run = await callCli([
      'prove',
      ...leafArgs,
      '--external-hash',
      '7',
      '--out',
      this.pathOf('out'),
      ...this.data,
    ]);
    assert.equal(run.code, 0, run.stderr + run.stdout);
    assert.equal(run.json().circuit_id, 'merkle-4');
    this.proof = JSON.parse(readFileSync(this.pathOf('out/proof.json'), 'utf8')) as ProofJson;
    this.signals = JSON.parse(readFileSync(this.pathOf('out/public.json'), 'utf8')) as string[];
    const store = await openDirectoryArtifacts(this.pathOf('data/artifacts'));
    const circuit = await store.circuits.find('merkle-4');
    assert.ok(circuit);
    this.zkey = Uint8Array.from(await store.blobs.get(circuit.manifest.files.zkey.digest));
    this.wasm = Uint8Array.from(await store.blobs.get(circuit.manifest.files.wasm?.digest ?? ''));
    this.file('c.zkey', this.zkey);
    this.file('c.wasm', this.wasm);
    const { leaf, siblings, path_indices, root } = (
      await callCli(['trees', 'path', ...leafArgs, '--threads', '0'])
    ).json();
    this.input = { leaf, siblings, pathBits: (path_indices as number[]).map(String), externalHash: '0', root };
    this.json('input.json', this.input);
  }
}
