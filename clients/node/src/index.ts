export {
  InvalidMessage, RetryLater, type RetryLaterOptions, RunnerStopped, UnstorableMessage, UsageError,
} from './messages/errors.js';
export { Inbox } from './inbox/inbox.js';
export { install, installSql } from './database/install.js';
export { Runner } from './runner/runner.js';
export type { Delivery, Incoming, RunnerOptions } from './runner/types.js';
export type {
  ActOptions, Adapter, Body, Call, Handler, Letter, Logger, Message, Options, Outgoing, Position,
  Result, Verdict,
} from './types.js';
