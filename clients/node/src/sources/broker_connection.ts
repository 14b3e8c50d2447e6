// Opens a connection to RabbitMQ.

import { type ChannelModel, connect } from 'amqplib';

/** The signal destroys the socket. */
export function connectToBroker(url: string, signal: AbortSignal): Promise<ChannelModel> {
  const options = { noDelay: true, signal };
  return connect(url, options);
}
