// Compiled, not run.

import {
  type Adapter, type Delivery, type Handler, Inbox, type Incoming, type Logger, type Options,
  type Outgoing, Runner, type RunnerOptions,
} from 'idem-inbox';
import { type ConsumeOptions, consume } from 'idem-inbox/rabbitmq';

export type {
  ActOptions, Body, Call, Letter, Message, Position, Result, RetryLaterOptions, Verdict,
} from 'idem-inbox';
export type { TransactionOptions } from 'idem-inbox/prisma';

// A program's own tests make these objects.
const adapter: Adapter<number> = { transaction: (work) => work(1), query: async () => ({ rows: [] }) };
const logger: Logger = { warn() {}, error() {} };
const outgoing: Outgoing = { id: '', destination: '', body: Buffer.of(), headers: {} };
const delivery: Delivery<Buffer> = {
  ...outgoing, tryNumber: 1, signal: AbortSignal.abort(), send: async () => '',
};
const fake: Pick<Runner<number>, 'handle' | 'start'> = { async handle() {}, async start() {} };

// They also call the handler that a mock of consume() has captured.
declare const captured: Parameters<typeof consume<number>>;
captured[2](1, delivery);
captured[3]?.publish?.(outgoing);

// One kind of options serves as another.
const inboxOptions: Options = { logger, publish: (message: Outgoing) => { void message; } };
const runnerOptions: RunnerOptions = inboxOptions;
const consumeOptions: ConsumeOptions<number> = { ...runnerOptions, database: adapter };
interface Settings extends RunnerOptions { url: string }
declare const settings: Settings;
consumeOptions satisfies RunnerOptions;
for (const options of [inboxOptions, runnerOptions, consumeOptions]) options.publish?.(outgoing);
new Inbox(adapter, 'c', consumeOptions);

// The handler decides the type of the body, and the adapter that of the transaction.
const timed = <M,>(handler: Handler<number, M>): Handler<number, M> => handler;
new Runner(adapter, 'c', (_, { body }: Delivery<Buffer>) => body, settings) satisfies Runner<number, Buffer>;
new Runner(adapter, 'c', (_, { body }: Delivery<string>) => body, runnerOptions);
consume('', '', timed((tx, { body }) => tx + body.length), consumeOptions);
consume('', '', (tx, { id }) => tx.query(id), runnerOptions);

// Methods are passed as callbacks, which get further arguments.
const runner: Runner<number> = new Runner(adapter, 'c', () => undefined);
declare const messages: Incoming[];
messages.map(runner.handle, runner);
messages.forEach(runner.receive.bind(runner));
Promise.resolve('migrated').then(runner.start.bind(runner));
