// The inbox's two calls, what follows a lost claim, and the clean-up job.
import { setTimeout as sleep } from 'node:timers/promises';
import { sql } from 'drizzle-orm';
import pg from 'pg';
import { inTransaction, type Transaction } from './database.js';
import { lostMessage } from './schema.js';

export interface Message {
  id: string;
  consumer: string;
  body: string;
}

type Work = (tx: Transaction) => Promise<void>;

/** The work has ended its transaction, so some of its writes may have committed alone. */
class LostClaim extends Error {}

/** Acknowledge the message when this returns. After an error, have it delivered again. */
export async function deliver(message: Message, work: Work): Promise<void> {
  try {
    await once(message, work);
  } catch (error) {
    if (!(error instanceof LostClaim)) throw error;
    console.error(error);
    await setAside(message);
  }
}

function once({ id, consumer }: Message, work: Work): Promise<void> {
  return inTransaction(async (tx) => {
    const { rows: [claim] } = await tx.execute<{ claimed: boolean }>(
      sql`SELECT inbox.idem_claim(${id}::text, ${consumer}) = 'claimed' AS claimed`);
    if (claim!.claimed) {
      await work(tx);
      // The work's own SQL can raise P0002 too, so only this call's is a lost claim.
      await tx.execute(sql`SELECT inbox.idem_complete(${id}::text, ${consumer})`).catch((error: Error) => {
        const isLost = error.cause instanceof pg.DatabaseError && error.cause.code === 'P0002';
        throw isLost ? new LostClaim(`message ${id} has lost its claim`, { cause: error }) : error;
      });
    }
  });
}

/**
 * Stores the message for an operator, who must watch lost_message and finish or undo its writes.
 * It waits out any error, because a redelivery would repeat those writes. They are still repeated
 * if a copy arrives or the process dies before this returns.
 */
async function setAside(message: Message): Promise<void> {
  const { id: messageId, consumer, body } = message;
  for (;;) {
    try {
      await inTransaction((tx) => tx.insert(lostMessage).values({ messageId, consumer, body }).onConflictDoNothing());
      await once(message, async () => {}); // makes later copies duplicates
      return;
    } catch (error) {
      console.error('could not set message %s aside:', messageId, error);
      await sleep(1000);
    }
  }
}

/** For the starter and the portable edition. The extension does this by itself. */
export async function removeOldRecords(): Promise<never> {
  for (;;) {
    try {
      // Outside a transaction, a pooler may send this SELECT to a replica.
      const { rows } = await inTransaction((tx) => tx.execute(sql`SELECT inbox.idem_maintain() AS step`));
      if (rows[0]?.step === 'expired') continue; // each call removes a batch
    } catch (error) {
      console.error("could not remove the inbox's old records", error);
    }
    await sleep(60_000);
  }
}
