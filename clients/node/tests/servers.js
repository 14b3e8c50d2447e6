// Where the tests find their servers. setup.js creates the databases.
'use strict';

const { Client } = require('pg');

const { host, port, user } = new Client();
const { AMQP_URL, BOUNCER_PORT } = process.env;

module.exports = {
  DATABASES: { extension: 'idem_node_extension', portable: 'idem_node_portable', guide: 'idem_node_guide' },
  /** For net.connect(). */
  SERVER: host.startsWith('/') ? { path: `${host}/.s.PGSQL.${port}` } : { host, port },
  SUPERUSER: user,
  BOUNCER: BOUNCER_PORT && { host: '127.0.0.1', port: BOUNCER_PORT },
  // Options for test(). "make check-clients" fails if any test is skipped.
  NEEDS_BOUNCER: { skip: !BOUNCER_PORT && 'needs PgBouncer; run "make check-clients TESTS=node"' },
  NEEDS_BROKER: { skip: !AMQP_URL && 'needs RabbitMQ in AMQP_URL; start "make try RABBITMQ=yes"' },
};
