// Remembers where each connection has found an inbox, so that a request's send() need not look.
// It is by connection, because an address can lead to another database or server later.

/** The inbox's prefix, by the option schema. */
export type KnownInboxes = Map<string | undefined, string>;

let byConnection = new WeakMap<object, KnownInboxes>();

export function knownInboxes(connection: object): KnownInboxes {
  const known = byConnection.get(connection) ?? new Map() as KnownInboxes;
  byConnection.set(connection, known);
  return known;
}

/** A program's tests may install an inbox in a new schema each, and drop the previous one. */
export function forgetInboxes(): void {
  byConnection = new WeakMap();
}
