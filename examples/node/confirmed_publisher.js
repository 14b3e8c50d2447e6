// Publishes to RabbitMQ from a runner or a relay that does not poll. Copy this file, and install amqplib:
//
//   const { publish } = new ConfirmedPublisher(url);
//   const runner = new Runner(database, 'orders', handler, { polling: false, publish });
//
// Each exchange has a connection with many messages in flight. The broker refuses a message by closing
// the channel, and does not say which one it means. So the unconfirmed ones are sent again, one at a
// time, on another connection.
'use strict';

const { connect } = require('amqplib');
const { InvalidMessage } = require('idem-inbox');

/** A frozen process sends no heartbeats, and is not always told that its connection has gone. */
const LONGEST_IDLE_MS = 5000;
/** For connecting and the confirmation together. Keep it within the runner's publishTimeoutMs. */
const TIMEOUT_MS = 5000;
/** Before version 4.2, RabbitMQ delivers a mandatory message to such a name, and also returns it. */
const DIRECT_REPLY = 'amq.rabbitmq.reply-to.';
const NOT_FOUND = 404;
const PRECONDITION_FAILED = 406;

/** @typedef {import('idem-inbox').Published} Published */

/** The broker has closed a channel. */
class Refusal extends Error {
  /** @param {Error & { code?: number }} error */
  constructor({ message, code }) {
    super(message.replace(/ with message "(.*)"$/s, ': $1')); // idem_causes would mask quoted text
    this.code = code;
  }
}

/** A connection with one channel. After any trouble it is replaced. */
class Link {
  /** @type {unknown} */
  failure;
  /** By the wall clock, because the monotonic one may stop in a freeze. */
  #usedAt = Date.now();
  #socket = new AbortController();
  #channel;
  /** It counts the tags itself, because older versions of amqplib miscount after an encoding error. */
  #lastTag = 0;
  /** @type {Set<{ id: string, tag: number, resolve: () => void, reject: (error: unknown) => void }>} */
  #unconfirmed = new Set();

  /** @param {string} url */
  constructor(url) {
    this.#channel = this.#open(url);
    this.#channel.catch(this.close);
  }

  get isStale() {
    return this.#unconfirmed.size === 0 && Date.now() > this.#usedAt + LONGEST_IDLE_MS;
  }

  /**
   * @param {string} exchange
   * @param {Published} message
   */
  async publish(exchange, message) {
    const timer = setTimeout(this.close, TIMEOUT_MS, new Error(`RabbitMQ has not answered within ${TIMEOUT_MS} ms`));
    const flight = { id: message.id, tag: Infinity, resolve() {}, reject() {} };
    try {
      await new Promise((resolve, reject) => {
        this.#unconfirmed.add(Object.assign(flight, { resolve, reject }));
        this.#channel.then((channel) => {
          write(channel, exchange, message);
          flight.tag = ++this.#lastTag;
        }).catch(reject);
      });
    } finally {
      clearTimeout(timer);
      this.#unconfirmed.delete(flight);
      this.#usedAt = Date.now();
    }
  }

  /**
   * Fails the publishes that are waiting. It sends nothing, because the broker may never answer.
   * @param {unknown} [reason]
   */
  close = (reason) => {
    this.failure ??= reason ?? new Error('the connection to RabbitMQ is closed');
    for (const { reject } of this.#unconfirmed) reject(this.failure);
    this.#socket.abort();
  };

  /** @param {string} url */
  async #open(url) {
    const connection = await connect(url, { noDelay: true, signal: this.#socket.signal });
    connection.on('error', this.close).on('close', this.close);
    const channel = await connection.createConfirmChannel();
    return channel.on('error', (error) => this.close(new Refusal(error)))
      .on('ack', (answer) => this.#covered(answer).forEach(({ resolve }) => resolve()))
      .on('nack', (answer) => this.#covered(answer).forEach(({ reject }) => reject(new Error('a queue has refused it'))))
      .on('return', ({ fields, properties }) => { // its confirmation follows, and then has no effect
        const error = new Error(`no queue takes the routing key ${fields.routingKey} of a mandatory message`);
        for (const { id, reject } of this.#unconfirmed) if (id === properties.messageId) reject(error);
      });
  }

  /** @param {{ deliveryTag: number, multiple: boolean }} answer */
  #covered({ deliveryTag, multiple }) {
    return [...this.#unconfirmed].filter(({ tag }) => multiple ? tag <= deliveryTag : tag === deliveryTag);
  }
}

/**
 * If this throws, nothing has been written.
 * @param {import('amqplib').ConfirmChannel} channel
 * @param {string} exchange
 * @param {Published} message
 */
function write(channel, exchange, { id, destination, body, headers, properties }) {
  const { orderingKey, type, contentType, correlationId, replyTo, timestamp } = properties;
  try {
    channel.publish(exchange, destination, body ?? Buffer.alloc(0), {
      messageId: id, // by which the receiver's inbox drops copies
      mandatory: exchange !== '' || !destination.startsWith(DIRECT_REPLY),
      persistent: true,
      headers: orderingKey === undefined ? headers : { ...headers, 'idem-ordering-key': orderingKey },
      type: type ?? undefined,
      contentType: contentType ?? undefined,
      correlationId: correlationId ?? undefined,
      replyTo: replyTo ?? undefined,
      timestamp: timestamp ? Math.floor(timestamp.getTime() / 1000) : undefined,
    });
  } catch (error) {
    const isUnencodable = error instanceof TypeError || error instanceof RangeError;
    throw isUnencodable ? new InvalidMessage('AMQP cannot encode it', { cause: error }) : error;
  }
}

/** Publishes each message with its destination as the routing key. */
class ConfirmedPublisher {
  #url;
  #exchange;
  /** @type {Map<string | null, Link>} By exchange; null is for single messages. */
  #links = new Map();
  #turn = Promise.resolve();

  /** @param {string} url */
  constructor(url, exchange = '') {
    this.#url = url;
    this.#exchange = exchange;
  }

  /**
   * Resolves once the broker has confirmed the message. Rejects if no queue takes it.
   * @param {Published} message
   */
  publish = async (message) => {
    const exchange = message.properties.exchange ?? this.#exchange;
    try {
      await this.#link(exchange).publish(exchange, message);
      return;
    } catch (error) {
      // If the exchange is missing, each message would fail alike.
      if (!(error instanceof Refusal) || error.code === NOT_FOUND) throw error;
    }
    const alone = this.#turn.then(() => this.#link(null).publish(exchange, message));
    this.#turn = alone.catch(() => undefined);
    await alone.catch((error) => {
      throw error instanceof Refusal && error.code === PRECONDITION_FAILED ? new InvalidMessage(error.message) : error;
    });
  };

  /** Lets the process end. A later publish connects again. */
  close() {
    for (const link of this.#links.values()) link.close();
  }

  /** @param {string | null} name */
  #link(name) {
    let link = this.#links.get(name);
    if (!link || link.failure || link.isStale) {
      link?.close();
      this.#links.set(name, link = new Link(this.#url));
    }
    return link;
  }
}

module.exports = { ConfirmedPublisher };
