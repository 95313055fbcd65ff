<?php
// Laravel's queue, cache, locks and limiters over phpredis, which answers `false` to an error instead of throwing it.

require __DIR__ . '/cases.php';
foreach (['Bus', 'Cache', 'Events', 'Queue', 'Redis'] as $part) {
    require_once "Illuminate/$part/autoload.php";
}

use Illuminate\Cache\{RateLimiter, RedisStore, Repository};
use Illuminate\Contracts\Debug\ExceptionHandler;
use Illuminate\Events\Dispatcher;
use Illuminate\Queue\{Capsule\Manager, Events\JobFailed, Worker, WorkerOptions};
use Illuminate\Redis\RedisManager;

class Note
{
    public static array $done = [];

    public function fire($job, $data): void
    {
        if ($job->attempts() <= ($data['failures'] ?? 0)) {
            throw new DomainException('as asked');
        }
        self::$done[] = $data;
        $job->delete();
    }
}

class Handler implements ExceptionHandler
{
    public function report(Throwable $error)
    {
        if (!$error instanceof DomainException) {
            throw $error;
        }
    }

    public function shouldReport(Throwable $error) {}

    public function render($request, Throwable $error) {}

    public function renderForConsole($output, Throwable $error) {}
}

function redis(int $port): RedisManager
{
    return new RedisManager(null, 'phpredis', ['default' => ['host' => '127.0.0.1', 'port' => $port]]);
}

function caches(): array
{
    return array_map(fn ($port) => new Repository(new RedisStore(redis($port), 'laravel')), PORTS);
}

// The queue as the application sees it, a function that lets a worker take one job and tells all that are done, and the worker's events.
function queue(string $name, array $options = []): array
{
    [$app, $other] = array_map(function ($port) use ($name, $options) {
        $capsule = new Manager();
        $capsule->getContainer()->instance('redis', redis($port));
        $capsule->addConnection($options + ['driver' => 'redis', 'queue' => $name, 'retry_after' => HOUR_S]);
        return $capsule;
    }, PORTS);
    $events = new Dispatcher();
    $other->getContainer()->instance(Illuminate\Contracts\Events\Dispatcher::class, $events);
    $worker = new Worker($other->getQueueManager(), $events, new Handler(), fn () => false);
    Note::$done = [];
    $work = function () use ($worker, $name) {
        $worker->runNextJob('default', $name, new WorkerOptions(sleep: 0, maxTries: 3));
        return Note::$done;
    };
    return [$app->getConnection(), $work, $events];
}

run([
    'the queue does each job once, with its data' => function () {
        [$jobs, $work] = queue('once', ['block_for' => 1]);
        $data = array_map(fn ($number) => ['number' => $number, 'text' => "grüß/\"\n", 'part' => 0.5, 'none' => null], range(1, 20));
        array_map(fn ($one) => $jobs->push('Note', $one), $data);
        same($jobs->size(), 20);
        // Lua's tables forget the order of names.
        becomes(fn () => $work() == $data, true);
        same($jobs->size(), 0);
    },
    'the queue delays a job' => function () {
        [$jobs, $work] = queue('delays');
        $jobs->later(HOUR_S, 'Note', ['late']);
        $jobs->later(1, 'Note', ['soon']);
        becomes($work, [['soon']]);
        same([$jobs->size(), $jobs->clear('delays'), $jobs->size()], [1, 1, 0]);
    },
    'the queue tries a job again, and gives up' => function () {
        [$jobs, $work, $events] = queue('retries');
        $failed = 0;
        $events->listen(JobFailed::class, function () use (&$failed) {
            $failed++;
        });
        $jobs->push('Note', ['failures' => 2]);
        $jobs->push('Note', ['failures' => 3]);
        becomes(fn () => [$work(), $jobs->size()], [[['failures' => 2]], 0]);
        same($failed, 1);
    },
    'the job of a dead worker goes to another' => function () {
        [$jobs, $work] = queue('stalls', ['retry_after' => 1]);
        $jobs->push('Note', ['saved']);
        same($jobs->pop()->attempts(), 1);
        becomes($work, [['saved']]);
    },
    'the cache keeps values and forgets by tags' => function () {
        [$one, $two] = caches();
        $one->putMany(['a' => [1], 'b' => 'two'], HOUR_S);
        $one->tags('red')->put('c', 'three', HOUR_S);
        same([$two->many(['a', 'b']), $two->tags('red')->get('c')], [['a' => [1], 'b' => 'two'], 'three']);
        $two->tags('red')->flush();
        same($one->tags('red')->get('c'), null);
    },
    'the cache adds a value once' => function () {
        [$one, $two] = caches();
        same([$one->add('once', 'first', HOUR_S), $two->add('once', 'second', HOUR_S), $two->get('once')], [true, false, 'first']);
    },
    'a lock is released by its owner alone' => function () {
        [$one, $two] = array_map(fn ($cache) => $cache->lock('lock', HOUR_S), caches());
        same([$one->get(), $two->get(), $two->release(), $one->release(), $two->get()], [true, false, false, true, true]);
    },
    'the rate limiter admits three' => function () {
        $limiters = array_map(fn ($cache) => new RateLimiter($cache), caches());
        $admit = fn ($number) => $limiters[$number % 2]->attempt('me', 3, fn () => true, HOUR_S);
        same(array_map($admit, range(1, 5)), [true, true, true, false, false]);
    },
    'throttle admits three' => function () {
        $admit = fn ($number) => redis(PORTS[$number % 2])->throttle('throttle')->allow(3)->every(HOUR_S)->block(0)
            ->then(fn () => true, fn () => false);
        same(array_map($admit, range(1, 5)), [true, true, true, false, false]);
    },
    'funnel admits two at a time' => function () {
        $enter = function ($depth) use (&$enter) {
            return redis(PORTS[$depth % 2])->funnel('funnel')->limit(2)->releaseAfter(HOUR_S)->block(0)
                ->then(fn () => $depth < 5 ? $enter($depth + 1) : $depth, fn () => $depth);
        };
        same([$enter(0), $enter(0)], [2, 2]);
    },
]);
