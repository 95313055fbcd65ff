<?php
// The part of phpredis and Predis in `cluster_clients.py`: cluster.php CLIENT KEYS

require __DIR__ . '/cases.php';
require 'Predis/Autoloader.php';
Predis\Autoloader::register();

const SCRIPT = "return redis.call('incr', KEYS[1])";
[, $name, $count] = $argv;
$seed = '127.0.0.1:' . PORTS[0];
if ($name === 'predis') {
    $cluster = new Predis\Client(["tcp://$seed"], ['cluster' => 'redis']);
    // Predis asks for the slots only after a MOVED, which pbcache never sends.
    $cluster->getConnection()->askSlotsMap();
} else {
    $cluster = new RedisCluster(null, [$seed]);
}
foreach (range(0, $count - 1) as $number) {
    $key = "$name:$number";
    $cluster->set($key, $number);
    echo $cluster->get($key), '/', $name === 'predis' ? $cluster->eval(SCRIPT, 1, $key) : $cluster->eval(SCRIPT, [$key], 1), "\n";
}
