export {
  InvalidMessage, RetryLater, type RetryLaterOptions, RunnerStopped, UnstorableMessage, UsageError,
} from './messages/errors.js';
export { Inbox } from './inbox/inbox.js';
export { install, installSql } from './database/install.js';
export { Relay } from './outbox/relay.js';
export { Runner } from './runner/runner.js';
export type { Counts, Effect, OutboxMetrics } from './destinations/types.js';
export type { RelayOptions, StartOptions, Status } from './hosting/types.js';
export type { Arrival, Consumed, Delivery, Envelope, Incoming, RunnerOptions, TryResult } from './runner/types.js';
export type {
  ActOptions, Adapter, Body, Call, GivenProperties, Handler, Letter, Logger, Message, Options,
  Outgoing, Position, Properties, Published, Result, Send, SendOptions, Verdict,
} from './types.js';
