<?php

/**
 * A plain PHP application for `php -S`. It keeps the cookie's session ID after a logout, as PHP does by default.
 */

declare(strict_types=1);

// PHP only warns when it cannot lock or save a session.
set_error_handler(function (int $level, string $message): never {
    throw new ErrorException($message, 0, $level);
});
session_start();
$body = match ($_SERVER['REQUEST_URI']) {
    '/login' => $_SESSION['user'] = $_POST['user'],
    '/visit' => $_SESSION['visits'] = ($_SESSION['visits'] ?? 0) + 1,
    '/logout' => session_destroy(),
    default => $_SESSION['user'] ?? 'nobody',
};
session_write_close();
echo $body;
