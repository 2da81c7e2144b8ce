<?php
/*
 * Shared fixtures. They require no optional PHP extension, except for fork_child().
 */

// Output before session_start() would make it fail.
ob_start();

/*
 * A passing test never reaches TIMEOUT_S (set by test.sh), even under Valgrind or heavy load.
 * SHORT_TIMEOUT_MS is for timeouts that a test waits out, but that a healthy daemon must meet.
 */
define('TIMEOUT_S', (int) getenv('COATCHECK_TEST_TIMEOUT_S'));
define('SHORT_TIMEOUT_MS', intdiv(TIMEOUT_S * 1000, 30));
if (!defined('IS_WORKER')) { // workers get their settings on the command line
    ini_set('coatcheck.timeout_ms', (string) (TIMEOUT_S * 1000));
    ini_set('coatcheck.lock_wait', (string) TIMEOUT_S);
    ini_set('coatcheck.lock_lease', (string) TIMEOUT_S);
}

/** Returns "no timeout" if $run finishes within TIMEOUT_S, otherwise its duration. */
function check_no_timeout(callable $run): string
{
    $elapsed = measure_ms($run);
    return $elapsed < TIMEOUT_S * 1000 ? 'no timeout' : "after $elapsed ms";
}

/** Polls $condition, and fails the test after TIMEOUT_S. */
function wait_until(callable $condition, string|Closure $description): void
{
    $deadline = microtime(true) + TIMEOUT_S;
    while (!$condition()) {
        if (microtime(true) > $deadline) {
            exit("timed out waiting for " . (is_string($description) ? $description : $description()) . "\n");
        }
        usleep(2000);
    }
}

/** A real daemon on a private socket. */
final class Daemon
{
    public readonly string $socket;
    private array $command;
    private array $environment;
    private Process $process;

    /** @param array<string, string> $settings COATCHECK_* variables without the prefix */
    public function __construct(array $settings = [], bool $durable = false)
    {
        $this->socket = temp_dir() . '/daemon.sock';
        $this->command = [getenv('COATCHECK_DAEMON'), 'serve', '--socket', $this->socket, '--log-level', 'error'];
        if ($durable) {
            array_push($this->command, '--data', temp_dir() . '/data');
        }
        $settings += ['LIMITS_MESSAGE_TIMEOUT' => TIMEOUT_S . 's']; // tolerate slow clients
        $this->environment = getenv();
        foreach ($settings as $name => $value) {
            $this->environment["COATCHECK_$name"] = $value;
        }
        $this->start();
        ini_set('coatcheck.socket', $this->socket);
    }

    public function start(): void
    {
        $this->spawn($this->command);
        wait_until($this->isReady(...), fn () => "the daemon to become ready; log:\n" . $this->log());
    }

    public function pid(): int
    {
        return $this->process->pid;
    }

    /** Simulates a crash. */
    public function kill(): void
    {
        $this->process->kill();
    }

    /** Shuts down gracefully. */
    public function stop(): void
    {
        $this->process->signal('TERM');
        $this->process->wait();
    }

    /** Simulates a hang. The kernel still accepts connections. */
    public function suspend(): void
    {
        $this->process->signal('STOP');
        wait_until($this->process->isStopped(...), 'all threads of the daemon to stop');
    }

    public function resume(): void
    {
        $this->process->signal('CONT');
    }

    /** Uses a separate connection, to avoid disturbing the one under test. */
    public function status(): array
    {
        return RawClient::call($this->socket, 'server.status');
    }

    public function countLocks(): int
    {
        return $this->status()['locks'];
    }

    public function log(): string
    {
        return file_get_contents(temp_dir() . '/daemon.log');
    }

    /** Returns immediately and starts the daemon after a delay. */
    public function startAfter(float $seconds): void
    {
        $this->spawn(['/bin/sh', '-c', "sleep $seconds; exec \"\$0\" \"\$@\"", ...$this->command]);
    }

    private function spawn(array $command): void
    {
        $log = ['file', temp_dir() . '/daemon.log', 'a'];
        $this->process = new Process($command, [['file', '/dev/null', 'r'], $log, $log], $this->environment);
    }

    private function isReady(): bool
    {
        try {
            return RawClient::call($this->socket, 'session.exists', ['id' => 'ready']) === false;
        } catch (RuntimeException) {
            return false;
        }
    }
}

/** A minimal client that does not depend on the extension. */
final class RawClient
{
    public static function call(string $socket, string $method, array $params = []): mixed
    {
        $stream = @stream_socket_client("unix://$socket", $code, $message, TIMEOUT_S);
        if ($stream === false) {
            throw new RuntimeException("failed to connect: $message");
        }
        $hello = ['version' => 1, 'client' => 'phpt', 'pid' => getmypid(), 'sapi' => 'cli'];
        fwrite($stream, Wire::frame([0, 1, 'hello', $hello]) . Wire::frame([0, 2, $method, $params]));
        do {
            $response = Wire::read($stream);
        } while ($response !== null && $response[1] !== 2);
        fclose($stream);
        if ($response === null || $response[2] !== null) {
            throw new RuntimeException('request failed: ' . json_encode($response));
        }
        return $response[3];
    }
}

/** A PHP subprocess with the extension loaded, controlled through stdin and stdout. */
final class Worker
{
    private Process $process;

    /**
     * @param string $code PHP code without the opening tag
     * @param list<string> $wrapper a command prefix, such as strace
     */
    public function __construct(string $code, array $ini = [], array $wrapper = [])
    {
        static $count = 0;
        $file = temp_dir() . '/worker-' . ++$count . '.php';
        file_put_contents($file, '<?php const IS_WORKER = true; require ' . var_export(__FILE__, true) . ";\n" . $code);
        $command = [...$wrapper, ...php_command($ini), $file];
        $this->process = new Process($command, [['pipe', 'r'], ['pipe', 'w'], STDERR]);
    }

    public function readLine(): string
    {
        return rtrim((string) fgets($this->process->pipes[1]), "\n");
    }

    /** Unblocks pause() in the worker. */
    public function resume(): void
    {
        fwrite($this->process->pipes[0], "go\n");
    }

    public function kill(): void
    {
        $this->process->kill();
    }

    /** Waits for the worker to exit and returns its remaining output. */
    public function wait(): string
    {
        $output = stream_get_contents($this->process->pipes[1]);
        $this->process->wait();
        return $output;
    }
}

/** Builds the command line for a PHP subprocess. A setting with a list of values is repeated. */
function php_command(array $ini = []): array
{
    $ini += ini_for_sessions() + ['display_errors' => '1', 'html_errors' => '0', 'error_log' => '/dev/stdout'];
    $command = [getenv('TEST_PHP_EXECUTABLE'), '-n'];
    if (getenv('COATCHECK_TEST_SHARED_SESSION')) {
        array_push($command, '-d', 'extension=session');
    }
    array_push($command, '-d', 'extension=' . getenv('COATCHECK_EXTENSION'));
    if (getenv('COATCHECK_TEST_XDEBUG')) {
        $ini += ['zend_extension' => 'xdebug', 'xdebug.mode' => 'develop,coverage,profile,trace', 'xdebug.start_with_request' => 'yes'];
    }
    foreach ($ini as $name => $values) {
        foreach ((array) $values as $value) {
            array_push($command, '-d', "$name=$value");
        }
    }
    return $command;
}

/** PHP's built-in web server: one process that serves many requests. */
final class WebServer
{
    private int $port;

    /** @param array<string, string> $scripts PHP code without the opening tag, by file name */
    public function __construct(array $scripts, array $ini = [])
    {
        mkdir($root = temp_dir() . '/www');
        foreach ($scripts as $name => $code) {
            file_put_contents("$root/$name", "<?php $code");
        }
        $probe = stream_socket_server('tcp://127.0.0.1:0');
        $this->port = (int) substr(strrchr(stream_socket_get_name($probe, false), ':'), 1);
        fclose($probe);
        $log = ['file', temp_dir() . '/www.log', 'a'];
        $command = [...php_command($ini), '-S', "127.0.0.1:$this->port", '-t', $root];
        new Process($command, [['file', '/dev/null', 'r'], $log, $log]);
        wait_until(fn () => is_resource(@stream_socket_client("tcp://127.0.0.1:$this->port")), 'the web server');
    }

    /** Sends a request and returns the response body. */
    public function request(string $path, string $headers = '', string $body = ''): string
    {
        $stream = stream_socket_client("tcp://127.0.0.1:$this->port", $code, $message, TIMEOUT_S);
        $method = $body === '' ? 'GET' : 'POST';
        fwrite($stream, "$method $path HTTP/1.0\r\nContent-Length: " . strlen($body) . "\r\n$headers\r\n$body");
        return explode("\r\n\r\n", stream_get_contents($stream), 2)[1] ?? '';
    }

    /** Uploads 100,000 bytes, whose progress PHP tracks under the name "mine". */
    public function upload(string $path, string $sessionId): string
    {
        $part = fn (string $head, string $data) => "--part\r\nContent-Disposition: form-data; $head\r\n\r\n$data\r\n";
        $body = $part('name="PHP_SESSION_UPLOAD_PROGRESS"', 'mine')
            . $part('name="file"; filename="f.bin"', str_repeat('x', 100000)) . "--part--\r\n";
        return $this->request($path, "Cookie: PHPSESSID=$sessionId\r\nContent-Type: multipart/form-data; boundary=part\r\n", $body);
    }
}

/** Writes a line to the parent, bypassing output buffering. */
function send_line(string $line): void
{
    fwrite(STDOUT, "$line\n");
}

/** Blocks until the parent calls Worker::resume(). */
function pause(): void
{
    fgets(STDIN);
}

/** Blocks until all workers that were passed to run_together() have called this function. */
function await_others(): void
{
    send_line('');
    pause();
}

/** Resumes the workers once all have called await_others(), and returns their output. */
function run_together(array $workers): string
{
    $output = implode(array_map(fn (Worker $worker) => $worker->readLine(), $workers));
    array_map(fn (Worker $worker) => $worker->resume(), $workers);
    return $output . implode(array_map(fn (Worker $worker) => $worker->wait(), $workers));
}

/** Returns the INI settings needed for sessions under the CLI. */
function ini_for_sessions(): array
{
    return [
        'session.save_handler' => 'coatcheck',
        'session.save_path' => '',
        'session.use_cookies' => '0',
        'session.use_strict_mode' => '0',
        'session.cache_limiter' => '',
        'session.gc_probability' => '0',
        'coatcheck.socket' => ini_get('coatcheck.socket'),
        'coatcheck.timeout_ms' => ini_get('coatcheck.timeout_ms'),
        'coatcheck.lock_wait' => ini_get('coatcheck.lock_wait'),
        'coatcheck.lock_lease' => ini_get('coatcheck.lock_lease'),
        'coatcheck.lock_failure' => ini_get('coatcheck.lock_failure'),
        'coatcheck.session_locking' => ini_get('coatcheck.session_locking'),
    ];
}

function use_coatcheck_sessions(): void
{
    foreach (ini_for_sessions() as $name => $value) {
        if (!str_starts_with($name, 'coatcheck.')) {
            ini_set($name, $value);
        }
    }
}

function start_session(string $id, array $options = []): bool
{
    session_id($id);
    return session_start($options);
}

/** Reads session data over a separate connection, without locking or refreshing it. */
function read_session(string $socket, string $id, string $prefix = ''): ?string
{
    $params = ['id' => $id] + ($prefix === '' ? [] : ['prefix' => $prefix]);
    $session = RawClient::call($socket, 'session.open', $params);
    return $session['found'] ? $session['data'] : null;
}

function set_value(string $key, string $value, int $ttlMs = 0, string $bucket = ''): bool
{
    return coatcheck_call('kv.set', ['key' => $key, 'value' => $value] + array_filter(['ttl_ms' => $ttlMs, 'bucket' => $bucket]));
}

function increment(string $key): mixed
{
    return coatcheck_call('kv.incr_by', ['key' => $key]);
}

/** Reports whether $read is served from shared memory. */
function is_hit(callable $read): bool
{
    $hits = coatcheck_near_cache_hits();
    $read();
    return coatcheck_near_cache_hits() > $hits;
}

/** Repeats $read until it is served from shared memory. */
function warm_up(callable $read): void
{
    wait_until(fn () => is_hit($read), 'a near cache hit');
}

function count_mapped_regions(): int
{
    // After a fork, PHP's realpath cache still resolves /proc/self to the parent.
    return preg_match_all('~ r--s .* /memfd:~', file_get_contents('/proc/' . getmypid() . '/maps'));
}

function count_open_fds(): int
{
    return count(scandir('/dev/fd')) - 3; // exclude ".", ".." and scandir()'s own descriptor
}

function measure_ms(callable $run): float
{
    $begin = hrtime(true);
    $run();
    return (hrtime(true) - $begin) / 1e6;
}

/** Takes a fixed number of samples, so that a single scheduling delay cannot fail a test. */
function median_of_five(callable $measure): float
{
    $samples = array_map(fn () => $measure(), range(1, 5));
    sort($samples);
    return $samples[2];
}

require_once __DIR__ . '/process.inc';
require_once __DIR__ . '/wire.inc';
