// The message as a runner's handler sees it.

import { decodeIncoming, notesOf } from '../messages/headers.js';
import { propertiesFromNote } from '../messages/properties.js';
import { keyOf } from '../messages/values.js';
import type { Consumed, Delivery, Task } from './types.js';

const CONTROLLER = Symbol('controller');

// A signal is costly to create and seldom used, hence the getter. All deliveries share it, because
// a new function for each would keep its whole try in memory until a major garbage collection.
const SIGNAL: PropertyDescriptor = {
  get(this: { [CONTROLLER]: AbortController }) { return this[CONTROLLER].signal; },
  enumerable: true,
  configurable: true,
};

export function deliveryOf(task: Task, controller: AbortController, send: Delivery['send']): Consumed {
  const { body, headers } = decodeIncoming(task.bytes, task.headers);
  const tryNumber = (task.letter?.failures ?? 0) + 1;
  const properties = propertiesFromNote(notesOf(task.headers).properties);
  const delivery = { id: keyOf(task.message), body, headers, tryNumber, send, properties, key: task.key };
  Object.defineProperty(delivery, CONTROLLER, { value: controller });
  return Object.defineProperty(delivery, 'signal', SIGNAL) as Consumed;
}
