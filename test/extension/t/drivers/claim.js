// Claims with node-postgres' defaults: each query of a client or a pool is a
// transaction of its own unless BEGIN was sent.  Prints what the driver
// reports of each scene.
'use strict';

const { Client, Pool } = require('pg');

const config = { connectionString: process.argv[2] };

async function claim(client, scene) {
  const answer = await client.query('SELECT idem_claim($1, $2) AS outcome',
    [`node ${scene}`, 'orders']).then((result) => result.rows[0].outcome, (error) => error.code);
  console.log(`${scene}: ${answer}`);
}

async function main() {
  const client = new Client(config);
  let scene;
  await client.connect();

  scene = 'default';
  await claim(client, scene);

  scene = 'transaction';
  await client.query('BEGIN');
  await claim(client, scene);
  await client.query("INSERT INTO work VALUES ('node')");
  await client.query('SELECT idem_complete()');
  await client.query('COMMIT');
  await claim(client, scene);
  await client.end();

  // BEGIN goes to one connection of the pool, the claim to another
  const pool = new Pool({ ...config, max: 2 });
  const elsewhere = await pool.connect();
  await elsewhere.query('BEGIN');
  await claim(pool, 'pool');
  await elsewhere.query('COMMIT');
  elsewhere.release();
  await pool.end();
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
