// Publishes what handlers send to RabbitMQ. A destination is the name of a queue.
'use strict';

/**
 * Returns the inbox's publish option.
 * @param {import('amqplib').ConfirmChannel} channel
 * @returns {(message: import('idem-inbox').Outgoing<Buffer | null>) => Promise<void>}
 */
exports.publisher = (channel) => {
  // The broker also confirms a message that no queue took, but returns it first.
  const returned = new Set();
  channel.on('return', ({ properties }) => returned.add(properties.messageId));
  return ({ id, destination, body, headers }) => new Promise((resolve, reject) => {
    const options = { messageId: id, headers, persistent: true, mandatory: true };
    channel.sendToQueue(destination, body ?? Buffer.alloc(0), options, (error) => { // AMQP has no null body
      if (returned.delete(id)) reject(new Error(`there is no queue named ${destination}`));
      else if (error) reject(error);
      else resolve();
    });
  });
};
