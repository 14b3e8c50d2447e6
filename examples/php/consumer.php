<?php
// A whole RabbitMQ consumer: AMQP_URL=amqp://USER:PASSWORD@HOST:PORT PGHOST=... php consumer.php QUEUE
// The queue's name serves as the consumer's name. The inbox's schema must be on the search path.
declare(strict_types=1);
require_once 'PhpAmqpLib/autoload.php';

final class Failure extends RuntimeException { // with the SQLSTATE 22000, it parks a message without any retry
    public function __construct(protected $message, public readonly ?string $sqlstate = null) {}
}

function bytes(?string $value): ?string {
    return $value === null ? null : '\x' . bin2hex($value);
}

class Consumer {
    private const DELIVER = 'SELECT idem_deliver($1::bytea, $2, $3, $4, idem_text($5), $6, $7)';
    private const DEFER = 'SELECT idem_defer($1::bytea, $2, $3, $4, idem_text($5), $6, idem_text($7), $8)';
    private const TAKE = 'SELECT * FROM idem_take($1, $2)';
    private ?PgSql\Connection $db = null;

    // Each transaction, including its handler, may take $maxSeconds.
    public function __construct(protected string $queue, private int $maxSeconds = 60) {}

    // Your work goes here. It must not commit or roll back, and its network calls need their own timeouts.
    protected function handle(string $id, string $body, array $headers): void {
        $this->query("INSERT INTO reservation SELECT $1, (d->>'order_id')::int, d->>'title', (d->>'copies')::int
            FROM (SELECT convert_from($2, 'UTF8')::jsonb->'data') AS message (d)", [$this->queue, bytes($body)]);
    }

    // Returns the first row. It waits on the socket, because the alarm cannot interrupt PDO or pg_query().
    protected function query(string $sql, array $values = []): ?array {
        pg_send_query_params($this->db, $sql, $values) or throw new Failure(pg_last_error($this->db));
        while (pg_consume_input($this->db) && pg_connection_busy($this->db)) {
            $readable = [pg_socket($this->db)];
            @stream_select($readable, $none, $none, 1);
        }
        $result = pg_get_result($this->db) ?: throw new Failure(pg_last_error($this->db));
        pg_get_result($this->db); // reads the end of the reply
        pg_result_status($result) !== PGSQL_FATAL_ERROR
            or throw new Failure(pg_result_error($result), pg_result_error_field($result, PGSQL_DIAG_SQLSTATE) ?: null);
        return pg_fetch_row($result) ?: null;
    }

    private function withDatabase(Closure $work): ?array {
        try {
            pcntl_alarm($this->maxSeconds);
            $this->db ??= pg_connect('connect_timeout=5', PGSQL_CONNECT_FORCE_NEW) ?: throw new Failure('no database');
            return $work();
        } catch (Throwable $error) { // roll back by dropping the connection, which may be broken, silent or read-only
            [$db, $this->db] = [$this->db, null];
            if ($db && pg_connection_status($db) === PGSQL_CONNECTION_OK) {
                @socket_shutdown(socket_import_stream(pg_socket($db))); // or closing would wait for a running query
            }
            throw $error;
        } finally {
            pcntl_alarm(0);
        }
    }

    private function repeatUntilCommitted(string $sql, array $values): ?array {
        do {
            try {
                return $this->withDatabase(fn (): ?array => $this->query($sql, $values));
            } catch (Failure $error) {
                error_log("waiting for the database: {$error->getMessage()}");
            }
        } while (pcntl_sigtimedwait([SIGTERM], seconds: 1) !== SIGTERM);
        exit;
    }

    private function processOrStore(?string $id, string $body, string $headers, ?string $key, string $origin): void {
        $message = [bytes($id), $this->queue, bytes($body), $headers, $key === '' ? null : bytes($key), $origin];
        try {
            $this->withDatabase(function () use ($message, $id, $body, $headers): void {
                $this->query('BEGIN');
                if ($this->query(self::DELIVER, [...$message, ($this->maxSeconds + 1) . ' s'])[0] === 'claimed') {
                    $this->handle($id, $body, json_decode($headers, true));
                    $this->query('SELECT idem_done()');
                }
                $this->query('COMMIT');
            });
        } catch (Throwable $error) {
            error_log($reason = $error::class . ': ' . $error->getMessage());
            $this->repeatUntilCommitted(self::DEFER, [...$message, bytes($reason), $error->sqlstate ?? null]);
        }
    }

    private function deliver(PhpAmqpLib\Message\AMQPMessage $delivery): void {
        $headers = $delivery->has('application_headers') ? $delivery->get('application_headers')->getNativeData() : [];
        $this->processOrStore($delivery->get_properties()['message_id'] ?? null, $delivery->getBody(),
            json_encode((object) $headers, JSON_INVALID_UTF8_SUBSTITUTE | JSON_PARTIAL_OUTPUT_ON_ERROR),
            print_r($headers['idem-ordering-key'] ?? '', true), $delivery->isRedelivered() ? 'redelivered' : 'new');
        $delivery->ack();
    }

    public function run(string $amqpUrl): void {
        $url = array_map('rawurldecode', parse_url($amqpUrl));
        pcntl_async_signals(true);
        pcntl_signal(SIGALRM, fn (): never => throw new Failure('the time limit has passed'), false);
        // Poll for SIGTERM, because PHP skips a signal's handler while an exception is in flight.
        pcntl_sigprocmask(SIG_BLOCK, [SIGTERM]);
        do {
            try {
                $broker = new PhpAmqpLib\Connection\AMQPStreamConnection($url['host'], $url['port'],
                    $url['user'], $url['pass'], substr($url['path'] ?? '', 1) ?: '/', heartbeat: $this->maxSeconds + 1);
                $channel = $broker->channel();
                $channel->basic_qos(0, 20, false);
                $channel->basic_consume($this->queue, callback: $this->deliver(...));
                for ($nextTake = 0; pcntl_sigtimedwait([SIGTERM], nanoseconds: 1) !== SIGTERM;) {
                    if (microtime(true) < $nextTake) {
                        $broker->select(0, 100_000);
                    } elseif ($row = $this->repeatUntilCommitted(self::TAKE, [$this->queue, "$this->maxSeconds s"])) {
                        $this->processOrStore($row[0], pg_unescape_bytea($row[1]), $row[2], null, 'stored');
                    } else {
                        $nextTake = microtime(true) + 1;
                    }
                    $channel->wait(non_blocking: true); // at most one delivery
                }
                exit; // which closes the broker's connection
            } catch (PhpAmqpLib\Exception\AMQPExceptionInterface $error) {
                error_log("waiting for the broker: {$error->getMessage()}");
            }
        } while (pcntl_sigtimedwait([SIGTERM], seconds: 1) !== SIGTERM);
    }
}

if (get_included_files()[0] === __FILE__) {
    (new Consumer($argv[1]))->run(getenv('AMQP_URL'));
}
