declare function requireOriginal(): Record<string, Record<string, (...args: unknown[]) => Promise<unknown>>>;
export = requireOriginal;
