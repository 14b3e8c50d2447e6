<?php
// consumer.php QUEUE: the PHP example. ../trial.py describes the handler.
declare(strict_types=1);
require __DIR__ . '/../../../../examples/php/consumer.php';

final class TrialConsumer extends Consumer {
    protected function handle(string $id, string $body, array $headers): void {
        $this->query('INSERT INTO effect VALUES ($1, $2)', [$this->queue, $id]);
        $this->query('SELECT inbox.idem_send_text($1, $2)', ["$this->queue.out", $id]);
        $fields = json_decode($body, true);
        if (isset($fields['call']) && @file_get_contents($fields['call']) === false) {
            throw new RuntimeException('the endpoint has failed');
        }
        match ($fields['then'] ?? null) {
            'fail' => throw new RuntimeException('no such tenant'),
            'crash' => posix_kill(getmypid(), SIGKILL),
            'hang' => $this->hang(),
            'swallow' => $this->swallow(),
            'rollback' => $this->query('ROLLBACK'),
            'panic' => intdiv(1, 0),
            'mute' => throw new RuntimeException(),
            'garble' => throw new RuntimeException("Zoë \0\xff"),
            'invalid' => throw new InvalidMessage('no title'),
            'echo' => throw new RuntimeException((string) $headers['note']),
            null => null,
        };
    }

    private function hang(): never {
        while (true) {
            sleep(60);
        }
    }

    private function swallow(): void {
        try {
            $this->query('SELECT FROM no_such_table');
        } catch (Failure) {
            return;
        }
    }
}

(new TrialConsumer($argv[1], (int) getenv('TIME_LIMIT') ?: 60, 'inbox'))->run(getenv('AMQP_URL'));
