<?php
// A whole RabbitMQ consumer, which follows idem_inbox's docs/sql/protocol.md. It runs until SIGTERM.
//
//     AMQP_URL=amqp://... PGHOST=... php consumer.php QUEUE
//
// The queue's name serves as the consumer's name. Set INBOX_SCHEMA unless the inbox is in the
// schema inbox. TIME_LIMIT is how many seconds a transaction may take, including its handler.
// Your work goes into Consumer::handle(). PHP needs the extensions pgsql, pcntl and sockets.
//
// With offsets, as in Kafka, commit one only when all earlier records are processed or stored too,
// and mark the first records after each assignment as redelivered; see docs/sql/brokers.md.
declare(strict_types=1);

use PhpAmqpLib\Channel\AMQPChannel;
use PhpAmqpLib\Connection\AMQPStreamConnection;
use PhpAmqpLib\Exception\AMQPExceptionInterface;
use PhpAmqpLib\Exception\AMQPInvalidArgumentException;
use PhpAmqpLib\Exception\AMQPOutOfRangeException;
use PhpAmqpLib\Message\AMQPMessage;

require_once 'PhpAmqpLib/autoload.php'; // with Composer, vendor/autoload.php

// A database error, or the end of the time limit.
class Failure extends RuntimeException {
    public function __construct(string $message, public readonly ?string $sqlstate = null) {
        parent::__construct($message);
    }
}

// Throw this to park a message without any retry.
final class InvalidMessage extends Failure {
    public function __construct(string $message) {
        parent::__construct($message, '22000');
    }
}

// A parameter of type bytea.
function bytes(?string $value): ?string {
    return $value === null ? null : '\x' . bin2hex($value);
}

function monotonicSeconds(): float {
    return hrtime(true) / 1e9;
}

final class Message {
    public function __construct(
        public readonly ?string $id,
        public readonly string $body,
        public readonly string $headers, // as JSON
        public readonly ?string $key,
        public readonly string $origin, // 'new', 'redelivered' or 'stored'
    ) {}

    public static function fromDelivery(AMQPMessage $delivery): self {
        $properties = $delivery->get_properties();
        $headers = ($properties['application_headers'] ?? null)?->getNativeData() ?? [];
        $key = $headers['idem-ordering-key'] ?? null;
        return new self(
            id: $properties['message_id'] ?? null,
            body: $delivery->getBody(),
            headers: json_encode((object) $headers, JSON_INVALID_UTF8_SUBSTITUTE | JSON_PARTIAL_OUTPUT_ON_ERROR),
            key: $key === null ? null : print_r($key, return: true), // a header can have any type
            origin: $delivery->isRedelivered() ? 'redelivered' : 'new',
        );
    }

    public function log(string $event): void {
        error_log('message ' . json_encode($this->id, JSON_INVALID_UTF8_SUBSTITUTE) . " $event");
    }
}

// A connection with a time limit. It uses neither PDO nor pg_query(), which no alarm can interrupt.
final class Database {
    private ?PgSql\Connection $connection = null;
    private float $deadline = INF;

    public function __construct(public readonly int $timeLimit) {
        if ($timeLimit < 1 || $timeLimit > 3599) {
            throw new InvalidArgumentException('the time limit must be between 1 and 3599 seconds');
        }
        pcntl_async_signals(true);
        pcntl_signal(SIGALRM, $this->checkDeadline(...), restart_syscalls: false);
    }

    // Runs $work, which may call query(), within the time limit.
    public function withConnection(Closure $work): mixed {
        try {
            return $this->withAlarm(function () use ($work): mixed {
                $this->connection ??= $this->connect();
                return $work();
            });
        } catch (Throwable $error) {
            // Closing rolls back, and also gets rid of a connection that is broken, silent or read-only.
            $this->close();
            throw $error;
        }
    }

    // Returns the rows, each as a list of its columns.
    public function query(string $sql, array $values = []): array {
        $this->checkDeadline(); // a handler may have caught the alarm's exception
        if (!pg_send_query_params($this->connection, $sql, $values)) {
            throw new Failure(pg_last_error($this->connection));
        }
        // Read the whole reply: in autocommit, the commit can fail after the rows have arrived.
        $results = [];
        while ($result = $this->awaitResult()) {
            $results[] = $result;
        }
        foreach ($results as $result) {
            if (pg_result_status($result) === PGSQL_FATAL_ERROR) {
                $sqlstate = pg_result_error_field($result, PGSQL_DIAG_SQLSTATE) ?: null;
                throw new Failure(pg_result_error($result), $sqlstate);
            }
        }
        return pg_fetch_all($results[0], PGSQL_NUM);
    }

    // Returns null at the end of the reply.
    private function awaitResult(): ?PgSql\Result {
        while (pg_consume_input($this->connection) && pg_connection_busy($this->connection)) {
            $readable = [pg_socket($this->connection)];
            $none = null;
            @stream_select($readable, $none, $none, seconds: 1); // it warns when the alarm rings
            $this->checkDeadline();
        }
        if (!$this->isConnected()) {
            throw new Failure(pg_last_error($this->connection));
        }
        return pg_get_result($this->connection) ?: null;
    }

    private function withAlarm(Closure $work): mixed {
        $this->deadline = monotonicSeconds() + $this->timeLimit;
        pcntl_alarm($this->timeLimit);
        try {
            return $work();
        } finally {
            $this->deadline = INF;
            pcntl_alarm(0);
        }
    }

    private function checkDeadline(): void {
        if (monotonicSeconds() >= $this->deadline) {
            throw new Failure('the time limit was exceeded');
        }
    }

    private function connect(): PgSql\Connection {
        // An id from idem_take() goes back to idem_deliver(), which reads it as UTF-8.
        return @pg_connect('connect_timeout=5 client_encoding=UTF8', PGSQL_CONNECT_FORCE_NEW)
            ?: throw new Failure(error_get_last()['message'] ?? 'cannot connect');
    }

    private function isConnected(): bool {
        return $this->connection && pg_connection_status($this->connection) === PGSQL_CONNECTION_OK;
    }

    private function close(): void {
        if ($this->isConnected()) {
            // Otherwise, PHP would wait for a running query.
            @socket_shutdown(socket_import_stream(pg_socket($this->connection)));
        }
        $this->connection = null;
    }
}

// The protocol's calls. Each method returns only after its transaction has committed.
final class Inbox {
    private readonly string $deliverSql;
    private readonly string $doneSql;
    private readonly string $deferSql;
    private readonly string $takeSql;

    public function __construct(private readonly Database $db, private readonly string $consumer, ?string $schema) {
        $prefix = $schema === null ? '' : '"' . str_replace('"', '""', $schema) . '".';
        $message = "$1::bytea, $2, $3, $4, {$prefix}idem_text($5), $6";
        $this->deliverSql = "SELECT {$prefix}idem_deliver($message, $7)";
        $this->doneSql = "SELECT {$prefix}idem_done()";
        $this->deferSql = "SELECT {$prefix}idem_defer($message, {$prefix}idem_text($7), $8)";
        $this->takeSql = "SELECT message_id, body, headers FROM {$prefix}idem_take($1, $2)";
    }

    // Tries a message once, and returns the answer of idem_deliver().
    public function deliver(Message $message, Closure $handler): string {
        return $this->db->withConnection(function () use ($message, $handler): string {
            $serverLimit = ($this->db->timeLimit + 1) . ' s'; // in case this process freezes
            $this->db->query('BEGIN');
            [[$outcome]] = $this->db->query($this->deliverSql, [...$this->parameters($message), $serverLimit]);
            if ($outcome === 'claimed') {
                $handler($message->id, $message->body, json_decode($message->headers, associative: true));
                $this->db->query($this->doneSql);
            }
            $this->db->query('COMMIT');
            return $outcome;
        });
    }

    // Stores a message that has failed, and returns the answer of idem_defer().
    public function defer(Message $message, string $reason, ?string $sqlstate): string {
        [[$outcome]] = $this->autocommit($this->deferSql, [...$this->parameters($message), bytes($reason), $sqlstate]);
        return $outcome;
    }

    // Returns a stored message that is due, if there is one.
    public function take(): ?Message {
        $rows = $this->autocommit($this->takeSql, [$this->consumer, "{$this->db->timeLimit} s"]);
        if ($rows === []) {
            return null;
        }
        [$id, $body, $headers] = $rows[0];
        return new Message($id, pg_unescape_bytea($body), $headers, key: null, origin: 'stored');
    }

    private function autocommit(string $sql, array $values): array {
        return $this->db->withConnection(fn (): array => $this->db->query($sql, $values));
    }

    private function parameters(Message $message): array {
        return [
            bytes($message->id), $this->consumer, bytes($message->body), $message->headers,
            bytes($message->key), $message->origin,
        ];
    }
}

// A period in which only deliveries are handled. It ends early once $maxWait seconds of it have
// been spent waiting for the broker.
final class DeliveryTurn {
    private readonly float $endsAt;
    private float $waitLeft;

    public function __construct(float $seconds, float $maxWait = INF) {
        $this->endsAt = monotonicSeconds() + $seconds;
        $this->waitLeft = $maxWait;
    }

    public function isOver(): bool {
        return monotonicSeconds() >= $this->endsAt || $this->waitLeft <= 0;
    }

    // Returns as soon as the broker has sent something.
    public function waitBriefly(AMQPStreamConnection $broker): void {
        $started = monotonicSeconds();
        $broker->select(0, (int) (min($this->waitLeft, 0.1) * 1e6));
        $this->waitLeft -= monotonicSeconds() - $started;
    }
}

// Feeds the inbox from a queue and from its stored messages, one message at a time.
class Consumer {
    private const PREFETCH = 20;
    private const STOP_SIGNALS = [SIGTERM, SIGINT];

    private readonly Database $db;
    private readonly Inbox $inbox;
    private DeliveryTurn $turn;
    private bool $stopping = false;

    public function __construct(protected readonly string $queue, int $timeLimit = 60, ?string $schema = null) {
        $this->db = new Database($timeLimit);
        $this->inbox = new Inbox($this->db, $queue, $schema);
        $this->turn = new DeliveryTurn(0);
    }

    // Your work goes here. It must not commit or roll back, and its network calls need their own timeouts.
    protected function handle(string $id, string $body, array $headers): void {
        $this->query(<<<'SQL'
            INSERT INTO reservation SELECT $1, (d->>'order_id')::int, d->>'title', (d->>'copies')::int
            FROM (SELECT convert_from($2, 'UTF8')::jsonb->'data') AS message (d)
            SQL, [$this->queue, bytes($body)]);
    }

    // Runs a statement in the message's transaction, and returns its first row. Work on any other
    // connection is not protected by the claim.
    protected function query(string $sql, array $values = []): ?array {
        return $this->db->query($sql, $values)[0] ?? null;
    }

    public function run(string $amqpUrl): void {
        // These are polled, because PHP skips a signal's handler while an exception is in flight.
        pcntl_sigprocmask(SIG_BLOCK, self::STOP_SIGNALS);
        while (!$this->shouldStop()) {
            try {
                $this->consume($amqpUrl);
            } catch (AMQPExceptionInterface $error) {
                error_log("waiting for the broker: {$error->getMessage()}");
                sleep(1);
            }
        }
    }

    private function shouldStop(): bool {
        $this->stopping = $this->stopping || pcntl_sigtimedwait(self::STOP_SIGNALS, nanoseconds: 1) > 0;
        return $this->stopping;
    }

    private function consume(string $amqpUrl): void {
        $broker = $this->connectToBroker($amqpUrl);
        try {
            $channel = $broker->channel();
            $channel->basic_qos(0, self::PREFETCH, false);
            $channel->basic_consume($this->queue, callback: $this->deliver(...));
            while (!$this->shouldStop()) {
                $this->deliverNext($channel);
                if (!$this->turn->isOver()) {
                    $this->turn->waitBriefly($broker);
                } elseif (!$this->shouldStop()) {
                    $this->retryStored();
                }
            }
        } finally {
            $broker->close();
        }
    }

    private function connectToBroker(string $amqpUrl): AMQPStreamConnection {
        $url = parse_url($amqpUrl);
        $usesTls = match ($url['scheme'] ?? null) {
            'amqp' => false,
            'amqps' => true,
            default => throw new InvalidArgumentException('AMQP_URL must be an amqp:// or amqps:// URL'),
        };
        $tls = ['verify_peer' => true, 'verify_peer_name' => true, 'crypto_method' => STREAM_CRYPTO_METHOD_TLS_CLIENT];
        return new AMQPStreamConnection(
            host: $url['host'],
            port: $url['port'] ?? ($usesTls ? 5671 : 5672),
            user: rawurldecode($url['user'] ?? 'guest'),
            password: rawurldecode($url['pass'] ?? 'guest'),
            vhost: rawurldecode(substr($url['path'] ?? '', 1)) ?: '/',
            context: $usesTls ? stream_context_create(['ssl' => $tls]) : null,
            heartbeat: $this->db->timeLimit + 1, // none is sent while a handler runs
            connection_timeout: 10,
            read_write_timeout: 10,
            channel_rpc_timeout: 10, // or close() could wait for ever
        );
    }

    // Handles at most one delivery.
    private function deliverNext(AMQPChannel $channel): void {
        try {
            $channel->wait(non_blocking: true);
        } catch (AMQPInvalidArgumentException | AMQPOutOfRangeException $error) {
            // A new connection would only get the same message.
            error_log("php-amqplib cannot decode a message's headers: {$error->getMessage()}");
            exit(1);
        }
    }

    private function deliver(AMQPMessage $delivery): void {
        $this->processOrStore(Message::fromDelivery($delivery));
        $delivery->ack();
    }

    private function retryStored(): void {
        $message = $this->repeatUntilCommitted($this->inbox->take(...));
        $started = monotonicSeconds();
        if ($message === null) {
            $this->turn = new DeliveryTurn(1);
        } elseif (!$this->processOrStore($message)) {
            // Deliveries get as much time as this try took, so that slow failures cannot starve them.
            $seconds = min(monotonicSeconds() - $started, $this->db->timeLimit);
            $this->turn = new DeliveryTurn($seconds, maxWait: $seconds / 10);
        }
    }

    // Returns false if the try has failed. Either way, the message can then be acknowledged.
    private function processOrStore(Message $message): bool {
        try {
            $this->report($message, $this->inbox->deliver($message, $this->handle(...)));
            return true;
        } catch (Throwable $error) {
            $reason = $error::class . ': ' . $error->getMessage();
            $sqlstate = $error instanceof Failure ? $error->sqlstate : null;
            $message->log("failed: $reason");
            $outcome = $this->repeatUntilCommitted(fn (): string => $this->inbox->defer($message, $reason, $sqlstate));
            $this->report($message, $outcome);
            return false;
        }
    }

    private function report(Message $message, string $outcome): void {
        if ($outcome === 'parked' || $outcome === 'mismatch') {
            $message->log("needs an operator: $outcome");
        }
    }

    private function repeatUntilCommitted(Closure $call): mixed {
        do {
            try {
                return $call();
            } catch (Failure $error) {
                error_log("waiting for the database: {$error->getMessage()}");
                sleep(1);
            }
        } while (!$this->shouldStop());
        exit(0); // without acknowledging, so the broker keeps the message
    }
}

if (get_included_files()[0] === __FILE__) { // unless another program has included this file
    if ($argc !== 2 || !getenv('AMQP_URL')) {
        error_log('usage: AMQP_URL=amqp://... php consumer.php QUEUE');
        exit(1);
    }
    $consumer = new Consumer($argv[1], (int) (getenv('TIME_LIMIT') ?: 60), getenv('INBOX_SCHEMA') ?: 'inbox');
    $consumer->run(getenv('AMQP_URL'));
}
