-- The old table, with the rows that docs/start/migration.md imports.

CREATE TABLE "InboxMessages" (
    "MessageId"   uuid NOT NULL,
    "Consumer"    text NOT NULL,
    "ProcessedAt" timestamptz NOT NULL,
    CONSTRAINT "PK_InboxMessages" PRIMARY KEY ("MessageId", "Consumer")
);
INSERT INTO "InboxMessages" VALUES
    ('0192e1a0-0000-7000-8000-000000001042', 'inventory.reserve-stock', now() - interval '3 days'),
    ('0192e1a0-0000-7000-8000-000000001043', 'inventory.reserve-stock', now() - interval '1 hour');
