<?php
// slow_failures.php QUEUE: the PHP example. Each try prints the time, skips a minute and fails.
// Run it with "-d disable_functions=hrtime", which lets it replace the clock.
declare(strict_types=1);
require __DIR__ . '/../../../examples/php/consumer.php';

if (!function_exists('hrtime')) {
    function hrtime(bool $asNumber): float {
        return (microtime(true) + SlowConsumer::$skippedSeconds) * 1e9;
    }
}

final class SlowConsumer extends Consumer {
    public static int $skippedSeconds = 0;

    protected function handle(string $id, string $body, array $headers): void {
        error_log(sprintf('a try begins at %F s', monotonicSeconds()));
        self::$skippedSeconds += 60;
        throw new RuntimeException('no answer');
    }
}

(new SlowConsumer($argv[1], (int) getenv('TIME_LIMIT'), 'inbox'))->run(getenv('AMQP_URL'));
