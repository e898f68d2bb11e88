/** An owner on a simulated network, with one circuit of its own. */
import type { ScheduledVersion } from '../../../src/store/index.ts';
import { type Network, PROOF_BYTES } from './network.ts';
import type { OwnerTerms, SimulatedTask } from './store.ts';

export interface OwnerSpec extends OwnerTerms {
  readonly proofMs?: number;
  /** The time per proof that the circuit's registered cost claims. */
  readonly claimedMs?: number;
  readonly proofBytes?: number;
}

export class Owner {
  readonly name: string;
  readonly tasks: SimulatedTask[] = [];
  readonly #network: Network;
  readonly #circuit: ScheduledVersion;

  constructor(network: Network, name: string, spec: OwnerSpec = {}) {
    const { proofMs = 200, claimedMs = proofMs, proofBytes = PROOF_BYTES } = spec;
    this.name = name;
    this.#network = network;
    this.#circuit = network.circuit(proofMs, name);
    const cost = { ...this.#circuit.cost, witnessMs: claimedMs / 10, proveMs: claimedMs - claimedMs / 10, proofBytes };
    network.store.versions.set(this.#circuit.digest, { ...this.#circuit, cost });
    network.store.terms.set(name, spec);
  }

  submit(count: number, pool?: string): this {
    this.tasks.push(...this.#network.submit(this.name, this.#circuit, count, 0, pool));
    return this;
  }

  get completed(): number {
    return this.tasks.filter(({ written }) => written?.status === 'completed').length;
  }

  get provingMs(): number {
    return this.completed * (this.#circuit.cost.witnessMs + this.#circuit.cost.proveMs);
  }

  /** The indices of the workers that have received the owner's tasks. */
  get workers(): number[] {
    const isServed = ({ owner }: { readonly owner: string }): boolean => owner === this.name;
    return this.#network.workers.flatMap(({ assignments }, i) => (assignments.some(isServed) ? i : []));
  }
}
