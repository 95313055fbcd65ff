<?php
// The shape of the suites in PHP: named cases, each told in a line, `ok NAME` or `not ok NAME` and why. The libraries are Debian's.
//
// Applications use the port APP_PORT and workers WORKER_PORT: two nodes of a ring, or the same lone server.

error_reporting(E_ALL & ~E_DEPRECATED);
define('PORTS', [(int) getenv('APP_PORT'), (int) getenv('WORKER_PORT')]);
const PATIENCE_S = 30;
const HOUR_S = 3600;

function connect(int $port): Redis
{
    $client = new Redis();
    $client->connect('127.0.0.1', $port);
    return $client;
}

function same($got, $wanted): void
{
    if ($got !== $wanted) {
        throw new Exception(json_encode($got) . ' is not ' . json_encode($wanted));
    }
}

function becomes(callable $look, $wanted): void
{
    $deadline = time() + PATIENCE_S;
    while (($found = $look()) !== $wanted && time() < $deadline) {
        usleep(20_000);
    }
    same($found, $wanted);
}

function run(array $cases): void
{
    echo 'cases ', count($cases), "\n";
    foreach ($cases as $name => $body) {
        try {
            $body();
            echo "ok $name\n";
        } catch (Throwable $error) {
            echo "not ok $name\n$error\n";
        }
    }
}
