// The message as a runner's handler sees it.

import { decodeIncoming, notesOf } from '../messages/headers.js';
import { hiddenMembers } from '../messages/hidden_members.js';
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

const addMembers = hiddenMembers<Omit<Consumed, keyof Delivery>>('properties', 'key');

export function deliveryOf(task: Task, controller: AbortController, send: Delivery['send']): Consumed {
  const { body, headers } = decodeIncoming(task.bytes, task.headers);
  const tryNumber = (task.letter?.failures ?? 0) + 1;
  const delivery = { id: keyOf(task.message), body, headers, tryNumber, send };
  Object.defineProperty(delivery, CONTROLLER, { value: controller });
  Object.defineProperty(delivery, 'signal', SIGNAL);
  const properties = propertiesFromNote(notesOf(task.headers).properties);
  const consumed = addMembers(delivery as Delivery, { properties, key: task.key });
  // Assigning makes it an ordinary member, which copies keep.
  if (task.key !== null) consumed.key = task.key;
  return consumed;
}
