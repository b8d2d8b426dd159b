<?php
// Symfony Messenger with its Redis transport: symfony_program.php DSN send|work.
// `send` dispatches a job for each line `NUMBER DELAY_MS` of its input. `work` prints `NUMBER MS_AFTER_DUE` for each job.

require 'Symfony/Component/Messenger/autoload.php';

use Symfony\Component\Messenger\Bridge\Redis\Transport\RedisTransportFactory;
use Symfony\Component\Messenger\Envelope;
use Symfony\Component\Messenger\Handler\HandlersLocator;
use Symfony\Component\Messenger\MessageBus;
use Symfony\Component\Messenger\Middleware\HandleMessageMiddleware;
use Symfony\Component\Messenger\Stamp\DelayStamp;
use Symfony\Component\Messenger\Transport\Serialization\PhpSerializer;
use Symfony\Component\Messenger\Worker;

final class Job
{
    public function __construct(public int $number, public int $dueMs)
    {
    }
}

function nowMs(): int
{
    return (int) (microtime(true) * 1000);
}

[, $dsn, $role] = $argv;
$transport = (new RedisTransportFactory())->createTransport($dsn, [], new PhpSerializer());

if ($role === 'send') {
    while ([$number, $delayMs] = fscanf(STDIN, '%d %d')) {
        $stamps = $delayMs > 0 ? [new DelayStamp($delayMs)] : [];
        $transport->send(new Envelope(new Job($number, nowMs() + $delayMs), $stamps));
        echo "sent\n";
    }
} else {
    $handle = fn (Job $job) => printf("handled %d %d\n", $job->number, nowMs() - $job->dueMs);
    $bus = new MessageBus([new HandleMessageMiddleware(new HandlersLocator([Job::class => [$handle]]))]);
    (new Worker(['redis' => $transport], $bus))->run(['sleep' => 50_000]);
}
