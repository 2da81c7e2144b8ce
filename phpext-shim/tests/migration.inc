<?php
/*
 * Fixtures for coatcheck_migration. These tests cover what only the extension has to get right. The rules
 * of dual writes are tested in composer/session-handler, for both implementations.
 */

require_once __DIR__ . '/support.inc';

/** A site that is leaving the files handler. */
final class FilesSite
{
    public readonly Daemon $daemon;
    public readonly string $directory;

    public function __construct()
    {
        $this->daemon = new Daemon();
        $this->directory = realpath(temp_dir());
    }

    public function ini(string $stage): array
    {
        return ini_for_migration($stage, 'files', $this->directory);
    }

    /** Returns the session's data in the file and in coatcheck. */
    public function describe(string $id): string
    {
        $file = @file_get_contents("$this->directory/sess_$id");
        return json_encode([$file === false ? null : $file, read_session($this->daemon->socket, $id, $this->directory)]);
    }
}

function ini_for_migration(string $stage, string $handler, string $savePath): array
{
    return [
        'session.save_handler' => 'coatcheck_migration',
        'session.save_path' => "\"$savePath\"",
        'coatcheck.migration_handler' => $handler,
        'coatcheck.migration_stage' => $stage,
        'log_errors' => '0',
        'error_log' => temp_dir() . '/php.log',
    ];
}

/** Returns the lines that have been logged since the last call, without their times. */
function drain_log(): string
{
    $log = (string) @file_get_contents(temp_dir() . '/php.log');
    file_put_contents(temp_dir() . '/php.log', '');
    return preg_replace('/^\[.*?\] /m', '', $log);
}

function is_extension_installed(string $name): bool
{
    return is_file(ini_get('extension_dir') . "/$name.so");
}

/** Starts Redis with the password hunter2. */
function start_redis(): Process
{
    $socket = temp_dir() . '/redis.sock';
    $command = ['redis-server', '--port', '0', '--unixsocket', $socket, '--save', '', '--requirepass', 'hunter2'];
    $redis = new Process($command, [['file', '/dev/null', 'r'], ['file', '/dev/null', 'w'], STDERR]);
    wait_until(fn () => is_resource(@stream_socket_client("unix://$socket")), 'Redis to listen');
    return $redis;
}

function ini_for_redis(string $stage): array
{
    return ini_for_migration($stage, 'redis', 'unix://' . temp_dir() . '/redis.sock?auth=hunter2&database=1') + [
        'extension' => array_filter(['igbinary', 'redis'], is_extension_installed(...)),
        'coatcheck.prefix' => 'shop',
    ];
}
