// Publishes to RabbitMQ from a runner or a relay that does not poll. Copy this file, and install amqplib:
//
//   const { publish } = new ConfirmedPublisher(url);
//   const runner = new Runner(database, 'orders', handler, { polling: false, publish });
'use strict';

const { connect } = require('amqplib');

/** A frozen process sends no heartbeats, and is not always told that its connection has gone. */
const LONGEST_IDLE_MS = 5000;
/** For connecting and the confirmation together. Keep it within the runner's publishTimeoutMs. */
const TIMEOUT_MS = 5000;

/** A connection with one channel. After any trouble it is replaced. */
class Link {
  isOpen = true;
  /** By the wall clock, because the monotonic one may stop in a freeze. */
  usedAt = Date.now();
  /** The ids of messages that no queue has taken. The broker confirms those too, after returning them. */
  returned = new Set();
  /** @type {Error | undefined} */
  refusal;
  #socket = new AbortController();

  /** @param {string} url */
  constructor(url) {
    this.channel = this.#open(url);
    this.channel.catch(this.close);
  }

  /** Fails the publishes that are waiting. It sends nothing, because the broker may never answer. */
  close = () => {
    this.isOpen = false;
    this.#socket.abort();
  };

  /** @param {string} url */
  async #open(url) {
    const connection = await connect(url, { noDelay: true, signal: this.#socket.signal });
    connection.on('error', this.close).on('close', this.close);
    const channel = await connection.createConfirmChannel();
    return channel.on('error', (error) => { this.refusal = error; }).on('close', this.close)
      .on('return', ({ properties }) => this.returned.add(properties.messageId));
  }
}

/** @param {import('idem-inbox').Published} message */
function optionsOf({ id, headers, properties }) {
  const { orderingKey, type, contentType, correlationId, replyTo, timestamp } = properties;
  return {
    messageId: id, // by which the receiver's inbox drops copies
    mandatory: true,
    persistent: true,
    headers: orderingKey === undefined ? headers : { ...headers, 'idem-ordering-key': orderingKey },
    type: type ?? undefined,
    contentType: contentType ?? undefined,
    correlationId: correlationId ?? undefined,
    replyTo: replyTo ?? undefined,
    timestamp: timestamp ? Math.floor(timestamp.getTime() / 1000) : undefined,
  };
}

/** Publishes each message with its destination as the routing key. */
class ConfirmedPublisher {
  #url;
  #exchange;
  /** @type {Link | undefined} */
  #link;

  /** @param {string} url */
  constructor(url, exchange = '') {
    this.#url = url;
    this.#exchange = exchange;
  }

  /**
   * Resolves once the broker has confirmed the message. Rejects if no queue takes it.
   * @param {import('idem-inbox').Published} message
   */
  publish = async (message) => {
    const { id, destination, body, properties } = message;
    const link = this.#openLink();
    const timer = setTimeout(() => {
      link.refusal ??= new Error(`RabbitMQ has not answered within ${TIMEOUT_MS} ms`);
      link.close();
    }, TIMEOUT_MS);
    try {
      const channel = await link.channel;
      await new Promise((resolve, reject) => {
        channel.publish(properties.exchange ?? this.#exchange, destination, body ?? Buffer.alloc(0),
          optionsOf(message), (error) => error ? reject(error) : resolve(undefined));
      });
    } catch (error) {
      throw link.refusal ?? error; // amqplib would only say that the channel has closed
    } finally {
      clearTimeout(timer);
    }
    if (link.returned.delete(id)) throw new Error(`no queue takes the routing key ${destination}`);
  };

  /** Lets the process end. A later publish connects again. */
  close() {
    this.#link?.close();
  }

  #openLink() {
    if (!this.#link?.isOpen || Date.now() > this.#link.usedAt + LONGEST_IDLE_MS) {
      this.close();
      this.#link = new Link(this.#url);
    }
    this.#link.usedAt = Date.now();
    return this.#link;
  }
}

module.exports = { ConfirmedPublisher };
