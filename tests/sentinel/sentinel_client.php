<?php

// The phpredis client of this suite. Like a PHP page, it discovers its node for each request.

function findMaster(): array
{
    foreach (explode(',', getenv('SENTINEL_PORTS')) as $port) {
        try {
            // phpredis 6 replaced the positional arguments with an array.
            $sentinel = version_compare(phpversion('redis'), '6', '>=')
                ? new RedisSentinel(['host' => 'tls://localhost', 'port' => (int) $port, 'auth' => getenv('PASSWORD')])
                : new RedisSentinel('tls://localhost', (int) $port, 5, null, 0, 5, getenv('PASSWORD'));
            if ($address = $sentinel->getMasterAddrByName('mymaster')) {
                return $address;
            }
        } catch (RedisException) {
            continue;
        }
    }
    exit("no node is ready\n");
}

// RedisSentinel of phpredis 5 takes no TLS options, so the CA is configured for the whole process.
putenv('SSL_CERT_FILE=' . getenv('CA_FILE'));
while (fgets(STDIN) !== false) {
    [$host, $port] = findMaster();
    $redis = new Redis();
    $redis->connect("tls://$host", (int) $port, 5);
    $redis->auth(getenv('PASSWORD'));
    echo $port, ' ', $redis->incr('phpredis'), "\n";
}
