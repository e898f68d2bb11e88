/**
 * Metadata header for the worker key: 32 random bytes that a worker generates and sends with every call.
 *
 * The key keeps one worker from impersonating another. The bearer token cannot prevent impersonation, because all
 * workers share that token. Registration binds the worker ID to the key, and the coordinator rejects calls for that ID
 * with a different key.
 */
export const WORKER_KEY_HEADER = 'zkraft-worker-key';

/** Format of the header value: 64 lower-case hexadecimal digits. */
export const WORKER_KEY = /^[0-9a-f]{64}$/;
