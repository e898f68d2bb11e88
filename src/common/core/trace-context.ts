/** The headers by which a client follows its requests: `X-Request-ID`, and `traceparent` of W3C Trace Context. */

/** Returns whether a service keeps this `X-Request-ID`. It replaces any other with a random one. */
export const isRequestId = (value: unknown): value is string =>
  typeof value === 'string' && /^[A-Za-z0-9._-]{1,64}$/.test(value);

/** A version above 00 may add fields. The version ff and IDs of zeros are invalid. */
const TRACEPARENT =
  /^(?:00(?=.{53}$)|(?!00|ff)[0-9a-f]{2})(-(?!0{32})[0-9a-f]{32}-(?!0{16})[0-9a-f]{16}-[0-9a-f]{2})(?:-|$)/;

/** Returns a request's `traceparent` in the format of version 00. As the standard requires, an invalid one is ignored. */
export function traceparentOf({
  headers,
}: {
  readonly headers: Readonly<Record<string, unknown>>;
}): string | undefined {
  const fields = TRACEPARENT.exec(String(headers.traceparent))?.[1];
  return fields && `00${fields}`;
}

/** Returns the trace ID of a value that `traceparentOf` has returned. */
export const traceIdOf = (traceparent: string | null | undefined): string | undefined => traceparent?.slice(3, 35);
