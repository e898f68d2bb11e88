/**
 * Derives a worker ID prefix from a certificate name or host name. Replaces characters that are not allowed in worker
 * IDs with hyphens and truncates the result to 80 characters.
 */
export const workerIdPrefix = (name: string): string => name.replaceAll(/[^A-Za-z0-9._-]/g, '-').slice(0, 80);
