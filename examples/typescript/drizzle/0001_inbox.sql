-- Registers the consumer and turns on the guards. src/migrate.ts has installed the inbox.
SELECT inbox.idem_setup('{webhooks}');
