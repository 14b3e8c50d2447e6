<?php
// The loop of a driver in PHP. README.md has its commands.
declare(strict_types=1);

// Each command gets its argument, the current block's handle, and a function for a new block.
function serve(array $commands, string $lostClaim, mixed $handle = null): void {
    $block = function (mixed $handle = null) use ($commands, $lostClaim): void {
        echo "inside\n";
        serve($commands, $lostClaim, $handle);
    };
    while (($line = fgets(STDIN)) !== false) {
        [$verb, $argument] = explode(' ', rtrim($line), 2) + [1 => ''];
        if ($verb === 'return') {
            return;
        }
        if ($verb === 'fail') {
            throw new DomainException('the work fails');
        }
        if ($verb === 'last') {
            [$verb, $argument] = explode(' ', $argument, 2);
            $commands[$verb]($argument, $handle, $block);
            return;
        }
        $command = $commands[$verb];
        $argument = $argument === 'rounded' ? 2.0 ** 63 : $argument;
        try {
            fwrite(STDERR, 'returned ' . json_encode($command($argument, $handle, $block)) . "\n");
            echo "ok\n";
        } catch (Exception $error) {
            fwrite(STDERR, "$error\n");
            echo $error instanceof $lostClaim ? "lost\n" : "error\n";
        }
    }
}
