export { InvalidMessage, RetryLater, UsageError } from './errors.js';
export { Inbox } from './inbox.js';
export { install, installSql } from './install.js';
export type {
  ActOptions, Adapter, Body, Call, Handler, Letter, Logger, Message, Options, Outgoing, Position,
  Result, Verdict,
} from './types.js';
