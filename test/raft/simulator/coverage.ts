/** Events that a simulation counts. A zero count shows that none of the simulated runs exercised that case. */
export const COVERED = [
  'commits',
  'leaderChanges',
  'proposalsUnknown',
  'commandsRepeated',
  'reads',
  'truncations',
  'snapshotsCreated',
  'snapshotsInstalled',
  'logsReplaced',
  'compactions',
  'memberChanges',
  'peersRefused',
  'transfers',
  'crashes',
  'exitsReported',
  'restartsInAppend',
  'tornTails',
  'powerCuts',
  'syncStalls',
  'syncErrors',
  'pauses',
  'disksLost',
  'partitions',
  'oneWayCuts',
  'messagesLost',
  'messagesDuplicated',
  'messagesReordered',
] as const;

export type Covered = (typeof COVERED)[number];

export class Coverage {
  readonly #counts = new Map<Covered, number>(COVERED.map((name) => [name, 0]));

  add(name: Covered, count = 1): void {
    this.#counts.set(name, (this.#counts.get(name) ?? 0) + count);
  }

  count(name: Covered): number {
    return this.#counts.get(name) ?? 0;
  }

  merge(counts: Readonly<Record<Covered, number>>): void {
    for (const name of COVERED) this.add(name, counts[name]);
  }

  /** Returns the events that never occurred. */
  missing(): readonly Covered[] {
    return COVERED.filter((name) => this.count(name) === 0);
  }

  toJSON(): Record<Covered, number> {
    return Object.fromEntries(COVERED.map((name) => [name, this.count(name)])) as Record<Covered, number>;
  }

  /**
   * Total number of injected process, disk and partition faults. Lost, duplicated and reordered messages are not
   * counted.
   */
  get faults(): number {
    const faults: readonly Covered[] = [
      'crashes',
      'powerCuts',
      'syncStalls',
      'syncErrors',
      'pauses',
      'disksLost',
      'partitions',
      'oneWayCuts',
    ];
    return faults.reduce((sum, name) => sum + this.count(name), 0);
  }
}
