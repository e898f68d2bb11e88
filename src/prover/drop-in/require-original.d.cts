declare function requireOriginal(): Record<string, Record<string, (...args: unknown[]) => unknown>>;
export = requireOriginal;
