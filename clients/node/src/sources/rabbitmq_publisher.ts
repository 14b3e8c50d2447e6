// Publishes with confirmations. It has a connection of its own, because a broker that is short of
// memory or disk stops reading from publishers, and would then not see acknowledgements either.

import type { Broker } from '../destinations/broker.js';
import { RunnerStopped } from '../messages/errors.js';
import type { Runner } from '../runner/runner.js';
import { pause } from '../timers.js';
import type { Published } from '../types.js';
import { PublishingChannels } from './rabbitmq_channels.js';
import { Session } from './rabbitmq_session.js';

const SOURCE = 'RabbitMQ publisher';
const WATCH_MS = 1000;
/** A short block is waited out. During a longer one publishing fails at once, to free the slots. */
const BLOCK_MS = 5000;

type Owner = Pick<Runner<unknown>,
  'publishTimeoutMs' | 'reportSourceWaiting' | 'reportSourceReady' | 'reportSourceError'>;

export interface Routing {
  exchange: string;
  /** Whether a message fails if no queue takes it. */
  mandatory: boolean;
}

interface Link {
  session: Session;
  channels: PublishingChannels;
}

function connect(url: string): Link {
  const session = new Session(url);
  const channels = new PublishingChannels(session.opened);
  void session.ended.then((reason) => { channels.abandon(reason); });
  return { session, channels };
}

export class Publisher implements Broker {
  readonly concurrency = 100;
  dropped = 0;
  isAway = false;
  private link: Link | undefined;
  private watching: Promise<void> | undefined;
  private readonly closing = new AbortController();

  constructor(
    private readonly url: string, private readonly routing: Routing, private readonly owner: Owner,
  ) {}

  /** Otherwise the first message does, since many consumers never send. */
  connectEarly(): void {
    this.isAway = true;
    this.owner.reportSourceWaiting(SOURCE);
    this.watching = this.watch();
  }

  /** The destination is the routing key. */
  async publish(message: Published): Promise<void> {
    this.watching ??= this.watch();
    const { session, channels } = await this.requireLink();
    let isRouted;
    try {
      isRouted = await channels.publish(
        message.properties.exchange ?? this.routing.exchange, message, this.owner.publishTimeoutMs);
    } catch (error) {
      if (session.endReason && session === this.link?.session) this.noteOutage(session.endReason);
      throw error;
    }
    if (isRouted) return;
    if (this.routing.mandatory) {
      throw new Error(`no queue takes the routing key ${message.destination}; ` +
        'bind one, or turn the option mandatory off to drop such messages');
    }
    this.dropped++;
  }

  async close(): Promise<void> {
    this.closing.abort();
    await this.link?.session.close();
  }

  private async requireLink(): Promise<Link> {
    if (this.closing.signal.aborted) throw new RunnerStopped();
    if (!this.link || this.link.session.endReason) {
      // A silent broker would leave the next attempt unanswered for long.
      if (this.link && !this.isAway) this.noteOutage(this.link.session.endReason);
      void this.link?.session.close();
      this.link = connect(this.url);
    }
    const { link } = this;
    const { session } = link;
    try {
      await session.opened;
      if (session.block && performance.now() > session.block.since + BLOCK_MS) {
        throw new Error(`RabbitMQ has blocked publishing: ${session.block.reason}`);
      }
    } catch (error) {
      this.noteOutage(error);
      throw error;
    }
    return link;
  }

  /** It comes before a publish fails, so that the caller can tell an outage from a refusal. */
  private noteOutage(error: unknown): void {
    if (this.closing.signal.aborted) return;
    this.isAway = true;
    this.owner.reportSourceError(error, SOURCE);
  }

  /** Keeps the status true while nothing is sent, and ends the waiting in a long block. */
  private async watch(): Promise<void> {
    while (!this.closing.signal.aborted) {
      try {
        await this.requireLink();
        this.isAway = false;
        this.owner.reportSourceReady(SOURCE);
      } catch (error) {
        this.link?.channels.abandon(error);
      }
      await pause(WATCH_MS, this.closing.signal);
    }
  }
}
