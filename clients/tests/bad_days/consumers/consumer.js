// The Node.js package's consumer. ../trial.py describes the handler.
const { consume } = require('idem-inbox/rabbitmq');

const queue = process.argv[2];

async function handle(tx, message) {
  await tx.query('INSERT INTO effect VALUES ($1, $2)', [queue, message.id]);
  await message.send(`${queue}.out`, message.id);
  const body = JSON.parse(message.body);
  if (body.call) {
    const response = await fetch(body.call);
    if (!response.ok) throw new Error(`the endpoint answered ${response.status}`);
  }
  if (body.then === 'fail') throw new Error('no such tenant');
  if (body.then === 'crash') process.kill(process.pid, 'SIGKILL');
  if (body.then === 'hang') await new Promise(() => setInterval(() => {}, 60_000));
}

const limitMs = 1000 * process.env.TIME_LIMIT;
const options = limitMs ? { timeLimitMs: limitMs, graceMs: limitMs } : {};
consume(process.env.AMQP_URL, queue, handle, options);
