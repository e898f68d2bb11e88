/** Reads and writes Web Storage. A browser may block storage, in which case values last only until the next reload. */
type Area = 'localStorage' | 'sessionStorage';

export function load(area: Area, name: string): string | undefined {
  try {
    return window[area].getItem(`zkraft.${name}`) ?? undefined;
  } catch {
    return undefined;
  }
}

export function store(area: Area, name: string, value: string | undefined): void {
  try {
    if (value === undefined) window[area].removeItem(`zkraft.${name}`);
    else window[area].setItem(`zkraft.${name}`, value);
  } catch {
    // The caller also keeps the value in memory.
  }
}
