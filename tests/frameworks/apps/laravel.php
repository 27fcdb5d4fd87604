<?php

/**
 * A Laravel application at a node of each region, and a browser that goes from one to the next.
 */

declare(strict_types=1);

namespace Sojourn\RedisClients;

use Illuminate\Cache\CacheManager;
use Illuminate\Config\Repository;
use Illuminate\Container\Container;
use Illuminate\Http\Request;
use Illuminate\Http\Response;
use Illuminate\Redis\RedisManager;
use Illuminate\Session\Middleware\StartSession;
use Illuminate\Session\SessionManager;

foreach (['Cache', 'Config', 'Container', 'Http', 'Redis', 'Session'] as $component) {
    require_once "Illuminate/$component/autoload.php";
}

/** What Laravel makes of a new project's files of settings, and of what the documentation adds to `.env`. */
function settings(string $port): Repository
{
    $env = parse_ini_string(str_replace('PORT', $port, (string) getenv('SETTINGS')), false, INI_SCANNER_RAW);
    $connection = ['url' => $env['REDIS_URL'], 'host' => '127.0.0.1', 'port' => '6379', 'database' => '0'];
    return new Repository([
        'cache' => [
            'default' => 'file',
            'prefix' => 'shop_cache',
            'stores' => ['redis' => ['driver' => 'redis', 'connection' => 'cache']],
        ],
        'database' => ['redis' => ['options' => ['prefix' => 'shop_database_'], 'default' => $connection]],
        'session' => [
            'driver' => $env['SESSION_DRIVER'],
            'lifetime' => 120,
            'expire_on_close' => false,
            'connection' => null,
            'store' => null,
            'lottery' => [2, 100],
            'cookie' => 'shop_session',
            'path' => '/',
            'domain' => null,
            'secure' => null,
            'http_only' => true,
            'same_site' => 'lax',
        ],
    ]);
}

/** One request, with a process of its own as far as Laravel can tell. */
function answer(string $port, string $page, string &$cookie, ?callable $meanwhile = null): string
{
    $app = new Container();
    $app->instance('config', $config = settings($port));
    $app->instance('redis', new RedisManager($app, 'phpredis', $config->get('database.redis')));
    $app->instance('cache', new CacheManager($app));
    $request = Request::create("/$page", 'GET', [], $cookie === '' ? [] : ['shop_session' => $cookie]);
    $answered = (new StartSession(new SessionManager($app)))->handle(
        $request,
        function (Request $request) use ($page, $meanwhile): Response {
            $session = $request->session();
            return new Response(match ($page) {
                'login' => $session->migrate(true) && $session->put('user', 'ada') === null ? 'in' : '',
                'me' => $session->get('user', 'nobody'),
                'count' => (string) $session->increment('count'),
                'logout' => $session->invalidate() ? 'out' : '',
                'late' => $session->put('late', true) ?? $meanwhile(),
            });
        }
    );
    $cookie = (string) $answered->headers->getCookies()[0]->getValue();
    return (string) $answered->getContent();
}

$ports = explode(',', (string) getenv('REDIS_PORTS'));
$cookie = '';
$told = [];
foreach (['login', 'me', 'count', 'count', 'me', 'logout', 'me', 'login'] as $turn => $page) {
    $told[] = "$page=" . answer($ports[$turn % count($ports)], $page, $cookie);
}
$other = $cookie;
$late = fn (): string => answer($ports[1 % count($ports)], 'logout', $other);
$told[] = 'late=' . answer($ports[0], 'late', $cookie, $late);
$told[] = 'me=' . answer($ports[0], 'me', $cookie);
echo implode(' ', $told), "\n";
