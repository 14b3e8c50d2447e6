// Sends an email through a provider's HTTP API, which must ignore a repeated Idempotency-Key.
import { type Effect, InvalidMessage, type Published, RetryLater } from 'idem-inbox';

/** Shorter than the runner's publishTimeoutMs and the effect's lease. */
const TIMEOUT_MS = 10_000;
/** How long the provider remembers an Idempotency-Key. Take this from its documentation. */
const KEY_LIFETIME_MS = 24 * 3600 * 1000;
/** The provider has certainly sent nothing, and may accept the same email later. */
const TEMPORARY = [401, 403, 429, 503];
/** It will never accept this email. */
const PERMANENT = [400, 422];

function hasNotConnected(error: unknown): boolean {
  const cause = error instanceof Error ? error.cause : undefined;
  return cause instanceof Error && 'code' in cause &&
    ['ECONNREFUSED', 'ENOTFOUND', 'EAI_AGAIN'].includes(String(cause.code));
}

export function emailEffect(url: string, token: string) {
  async function perform({ body, idempotencyKey }: Pick<Published, 'body' | 'idempotencyKey'>): Promise<void> {
    const response = await fetch(url, {
      method: 'POST',
      headers: {
        'authorization': `Bearer ${token}`, 'content-type': 'application/json', 'idempotency-key': idempotencyKey,
      },
      body: body.toString(),
      redirect: 'manual', // fetch() would follow with a GET, whose success says nothing about the email
      signal: AbortSignal.timeout(TIMEOUT_MS),
    }).catch((error: unknown) => {
      throw hasNotConnected(error) ? new RetryLater('the email provider is unreachable') : error;
    });
    await response.body?.cancel();
    if (response.ok) return;

    const answer = `the email provider answered ${response.status}`;
    if (TEMPORARY.includes(response.status)) throw new RetryLater(answer);
    if (PERMANENT.includes(response.status)) throw new InvalidMessage(answer);
    throw new Error(answer);
  }

  // After a crash or any other error, the outcome is unknown. It is safe to send again while the key lasts.
  return { perform, idempotencyWindowMs: KEY_LIFETIME_MS } satisfies Effect;
}
