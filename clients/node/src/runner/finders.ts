// Gives a message its id, its key and the form in which the inbox stores it.

import { isUtf8 } from 'node:buffer';
import { createHash } from 'node:crypto';
import { InvalidMessage, UsageError, requireFunction } from '../messages/errors.js';
import { LogEvent, type RunnerLog } from '../messages/events.js';
import { decodeIncoming, encodeIncoming, notesOf, roundedHeaders, withNotes } from '../messages/headers.js';
import { propertiesFromNote, propertiesToNote } from '../messages/properties.js';
import { bytesOf, isPosition, isValidName, textOfId } from '../messages/values.js';
import type { Message } from '../types.js';
import type { Arrival, Envelope, RunnerOptions, Task } from './types.js';

type FinderOptions = Pick<RunnerOptions, 'findId' | 'findKey'>;

function isEmpty(value: unknown): boolean {
  return value == null || value === '' || (value instanceof Uint8Array && value.length === 0);
}

/** A key that the inbox would refuse is replaced by its hash. */
function textOfKey(key: Message['id']): string | null {
  if (isEmpty(key)) return null;
  if (typeof key === 'bigint' || Number.isSafeInteger(key)) return String(key);
  if (Number.isInteger(key)) throw new UsageError('the key exceeds 53 bits, so it must be sent as text');
  if (typeof key !== 'string' && !(key instanceof Uint8Array)) {
    throw new UsageError('a key must be a string, a Uint8Array or an integer');
  }
  const text = typeof key !== 'string' && isUtf8(key) ? Buffer.from(key).toString() : key;
  return isValidName(text) ? text as string : `sha256:${createHash('sha256').update(key).digest('hex')}`;
}

function ask(find: (message: Arrival) => unknown, { message, bytes, headers, key }: Task): Message['id'] {
  const properties = propertiesFromNote(notesOf(headers).properties);
  const found = find({ id: textOfId(message.id) ?? '', ...decodeIncoming(bytes, headers), properties, key });
  if (!(found instanceof Promise)) return found as Message['id'];
  found.catch(() => undefined);
  throw new UsageError('the function must not be asynchronous');
}

/** An id that is made from a rounded number could make different messages pass for duplicates. */
function forbidRoundedHeaders(message: Arrival): Arrival {
  for (const name of roundedHeaders(message.headers)) {
    Object.defineProperty(message.headers, name, {
      enumerable: false,
      get() { throw new RangeError(`the header ${name} exceeds 53 bits, so it must be sent as text`); },
    });
  }
  return message;
}

/** Messages without an id are parked one after another, because a replay takes them in that order. */
export function parkingLane({ message }: Task): string | null {
  return isEmpty(message.id) ? '\0' : null;
}

export class Finders {
  private readonly options: FinderOptions;

  constructor({ findId, findKey }: FinderOptions, private readonly log: RunnerLog) {
    if (findId != null) requireFunction('findId', findId);
    if (findKey != null) requireFunction('findKey', findKey);
    this.options = { findId, findKey };
  }

  taskOf(message: Message, envelope?: Envelope): Task {
    if (isPosition(message)) throw new UsageError('a stream position needs Inbox.process()');
    if (envelope?.key === undefined && !this.options.findKey && !isEmpty((message as Envelope).key)) {
      this.log.writeOnce(LogEvent.KeyIgnored);
    }
    const key = textOfKey(envelope?.key);
    return this.withFoundKey(this.withFoundId({
      message, key, ownId: message.id,
      bytes: bytesOf(message.body) ?? Buffer.alloc(0),
      headers: encodeIncoming(message, { key, properties: propertiesToNote(envelope?.properties) }),
    }));
  }

  /** For a letter that was parked without an id. It may still have none. */
  identify(bytes: Buffer, headers: string | null): Task {
    const { ownId, key, properties } = notesOf(headers);
    return this.taskOf(
      { id: ownId, ...decodeIncoming(bytes, headers) }, { key, properties: propertiesFromNote(properties) });
  }

  private withFoundId(task: Task): Task {
    const { findId } = this.options;
    if (!findId) return task;
    // The body and the headers may be getters, which spreading would miss.
    const message = { ...task.message, body: task.message.body, headers: task.message.headers };
    try {
      const id = ask((arrival) => findId(forbidRoundedHeaders(arrival)), task);
      return isEmpty(id) ? task : { ...task, message: { ...message, id } };
    } catch (cause) {
      const defect = new InvalidMessage('the option findId failed', { cause });
      return { ...task, message: { ...message, id: undefined }, defect };
    }
  }

  private withFoundKey(task: Task): Task {
    const { findKey } = this.options;
    if (!findKey || task.defect) return task;
    const withKey = (key: string | null) =>
      ({ ...task, key, headers: withNotes(task.headers, { ...notesOf(task.headers), key }) });
    try {
      return withKey(textOfKey(ask(findKey, task)));
    } catch (cause) {
      return { ...withKey(null), defect: new InvalidMessage('the option findKey failed', { cause }) };
    }
  }
}
