<?php
// Symfony's cache, lock, semaphore and messenger, and PHP's own sessions, over phpredis.

require __DIR__ . '/cases.php';
foreach (['Cache', 'Lock', 'Semaphore', 'Messenger', 'Messenger/Bridge/Redis'] as $part) {
    require_once "Symfony/Component/$part/autoload.php";
}

use Symfony\Component\Cache\Adapter\{RedisAdapter, RedisTagAwareAdapter};
use Symfony\Component\Messenger\Bridge\Redis\Transport\{Connection, RedisTransport};
use Symfony\Component\Messenger\{Envelope, Stamp\DelayStamp};
use Symfony\Component\{Lock, Semaphore};

function transports(string $stream): array
{
    $options = ['delete_after_ack' => true];
    return array_map(fn ($port) => new RedisTransport(Connection::fromDsn("redis://127.0.0.1:$port/$stream", $options)), PORTS);
}

// A function that handles the next message, and tells all that were handled.
function consumer(RedisTransport $transport): Closure
{
    $handled = [];
    return function () use ($transport, &$handled) {
        foreach ($transport->get() as $envelope) {
            $handled[] = $envelope->getMessage()->number;
            $transport->ack($envelope);
        }
        return $handled;
    };
}

// Starts a request that counts the visits of a session, in a process of its own. The function that is returned waits for the count.
function visit(int $port, string $session, bool $locking): Closure
{
    $settings = [
        'session.save_handler=redis', "session.save_path=\"tcp://127.0.0.1:$port\"", 'redis.session.locking_enabled=' . (int) $locking,
        'redis.session.lock_expire=' . HOUR_S, 'redis.session.lock_wait_time=10000', 'redis.session.lock_retries=' . 100 * PATIENCE_S,
    ];
    $code = "session_id('$session'); session_start(); usleep(20000); echo \$_SESSION['visits'] = (\$_SESSION['visits'] ?? 0) + 1;";
    $process = proc_open([PHP_BINARY, ...array_map(fn ($setting) => "-d$setting", $settings), '-r', $code], [1 => ['pipe', 'w']], $pipes);
    return function () use ($process, $pipes) {
        $count = stream_get_contents($pipes[1]);
        proc_close($process);
        return $count;
    };
}

run([
    'the cache keeps values, and clears one namespace' => function () {
        [$one, $two] = array_map(fn ($port) => new RedisAdapter(connect($port), 'one', HOUR_S), PORTS);
        $other = new RedisAdapter(connect(PORTS[0]), 'other');
        same([$one->get('a', fn () => [1]), $two->get('a', fn () => [2]), $other->get('a', fn () => [3])], [[1], [1], [3]]);
        same([$two->clear(), $one->hasItem('a'), $other->hasItem('a')], [true, false, true]);
    },
    'the cache forgets by tags' => function () {
        // The adapter saves nothing where its sets of tags may be evicted. CONFIG SET reaches one node, and a ring has three.
        array_map(fn () => same(connect(PORTS[0])->config('SET', 'maxmemory-policy', 'volatile-lru'), true), range(1, 3));
        [$one, $two] = array_map(fn ($port) => new RedisTagAwareAdapter(connect($port), 'tagged'), PORTS);
        foreach (['a' => 'red', 'b' => 'red', 'c' => 'blue'] as $name => $tag) {
            same($one->save($one->getItem($name)->set($name)->tag($tag)), true);
        }
        same($two->invalidateTags(['red']), true);
        same(array_map([$one, 'hasItem'], ['a', 'b', 'c']), [false, false, true]);
        same([$two->deleteItem('c'), $one->hasItem('c')], [true, false]);
    },
    'a lock has one writer or many readers' => function () {
        $lock = fn ($port) => (new Lock\LockFactory(new Lock\Store\RedisStore(connect($port))))->createLock('lock', HOUR_S);
        [$one, $two] = array_map($lock, PORTS);
        same([$one->acquire(), $two->acquire(), $two->acquireRead()], [true, false, false]);
        $one->release();
        same([$two->acquireRead(), $one->acquireRead(), $one->acquire()], [true, true, false]);
    },
    'a semaphore admits two' => function () {
        $factory = fn ($number) => new Semaphore\SemaphoreFactory(new Semaphore\Store\RedisStore(connect(PORTS[$number % 2])));
        [$one, $two, $three] = array_map(fn ($number) => $factory($number)->createSemaphore('semaphore', 2, 1, HOUR_S), range(1, 3));
        same([$one->acquire(), $two->acquire(), $three->acquire()], [true, true, false]);
        $one->release();
        same($three->acquire(), true);
    },
    'the messenger handles each message once, from a stream' => function () {
        [$app, $worker] = transports('messages');
        array_map(fn ($number) => $app->send(new Envelope((object) ['number' => $number])), range(1, 20));
        becomes(consumer($worker), range(1, 20));
        same(connect(PORTS[0])->xLen('messages'), 0);
    },
    'the messenger delays a message' => function () {
        [$app, $worker] = transports('delays');
        foreach ([1000 * HOUR_S, 300] as $delay_ms) {
            $app->send(new Envelope((object) ['number' => $delay_ms], [new DelayStamp($delay_ms)]));
        }
        becomes(consumer($worker), [300]);
    },
    'a session of PHP counts visits' => function () {
        same(array_map(fn ($number) => visit(PORTS[$number % 2], 'plain', false)(), range(1, 3)), ['1', '2', '3']);
    },
    'a session of PHP with locking loses no write' => function () {
        $requests = array_map(fn ($number) => visit(PORTS[$number % 2], 'locked', true), range(1, 5));
        $counts = array_map(fn ($request) => $request(), $requests);
        sort($counts);
        same($counts, ['1', '2', '3', '4', '5']);
    },
]);
