<?php

declare(strict_types=1);

namespace Coatcheck\WordPress\Tests;

use Coatcheck\WordPress\DropIn;
use Coatcheck\WordPress\Tests\Support\CacheTestCase;

final class DropInTest extends CacheTestCase
{
    private const SOURCE = __DIR__ . '/../dropin/object-cache.php';

    private string $content;
    private DropIn $dropIn;

    protected function setUp(): void
    {
        parent::setUp();
        $this->content = "$this->stateDirectory/wp-content";
        mkdir("$this->content/plugins", 0777, true);
        symlink(dirname(__DIR__), "$this->content/plugins/coatcheck");
        $this->dropIn = new DropIn(self::SOURCE, "$this->content/object-cache.php");
    }

    public function testItIsInstalledUpdatedAndRemoved(): void
    {
        self::assertSame('disabled', $this->dropIn->state());
        $this->dropIn->install();
        self::assertSame('enabled', $this->dropIn->state());
        file_put_contents($this->dropIn->target, "\n", FILE_APPEND);
        self::assertSame('outdated', $this->dropIn->state());
        $this->dropIn->install();
        self::assertSame('enabled', $this->dropIn->state());
        $this->dropIn->remove();
        $this->dropIn->remove();
        self::assertSame(['plugins'], array_values(array_diff(scandir($this->content), ['.', '..'])));
    }

    public function testWhatCannotBeWrittenIsSaidWithWhatToDo(): void
    {
        $this->expectException(\RuntimeException::class);
        $this->expectExceptionMessage('by hand');
        (new DropIn(self::SOURCE, "$this->content/missing/object-cache.php"))->install();
    }

    public function testItsFunctionsAreThoseOfWordPressAndAnswerAsTheyDo(): void
    {
        $theirs = [$this->site('signatures'), $this->site('values')];
        $this->dropIn->install();
        self::assertSame($theirs[1], $this->site('values'));
        $ours = $this->site('signatures');
        self::assertEquals($theirs[0], array_intersect_key($ours, $theirs[0]));
        $since69 = ['get_multiple_salted', 'get_salted', 'set_multiple_salted', 'set_salted'];
        self::assertEqualsCanonicalizing($since69, array_keys(array_diff_key($ours, $theirs[0])));
    }

    public function testWithoutThePluginWordPressUsesItsOwnCache(): void
    {
        $this->dropIn->install();
        unlink("$this->content/plugins/coatcheck");
        self::assertFalse($this->site('ours', $log));
        self::assertStringContainsString("$this->content/plugins/coatcheck", $log);
        self::assertStringContainsString('wp coatcheck flush --network', $log);
    }

    public function testACacheNeedsNoArgumentsAndGivesItsMemoryBack(): void
    {
        $this->dropIn->install();
        self::assertSame(['value', 'new'], $this->site('another', $log));
        self::assertSame('', $log);
    }

    public function testIgnoredGroupsStayInTheRequestAndValuesLiveAsLongAsAllowed(): void
    {
        $this->dropIn->install();
        $constants = ['COATCHECK_IGNORED_GROUPS' => ['ignored'], 'COATCHECK_MAX_LIFETIME' => 60, 'COATCHECK_PREFIX' => $this->prefix];
        $this->site('set', constants: $constants);
        self::assertSame(['value', false], $this->site('get', constants: $constants));
        $bucket = $this->client()->bucket('wordpress:' . substr(hash('sha256', $this->prefix), 0, 16) . ':all');
        $keys = preg_grep('/:key$/', [...$bucket->keys()]);
        self::assertCount(1, $keys);
        self::assertEqualsWithDelta(60_000, $bucket->pttl(reset($keys)), 30_000);
    }

    public function testACacheThatWasSwitchedOffIsEmptyAfterwards(): void
    {
        $this->dropIn->install();
        $this->site('set');
        self::assertFalse($this->site('ours', constants: ['COATCHECK_DISABLED' => true]));
        self::assertSame([false, false], $this->site('get'));
        $this->site('set');
        self::assertSame(['value', 'value'], $this->site('get'), 'it is flushed once');
    }

    /** @param array<string, mixed> $constants of wp-config.php */
    private function site(string $what, ?string &$log = null, array $constants = []): mixed
    {
        if (!is_file('/usr/share/wordpress/wp-includes/cache.php') && getenv('CI') === false) {
            self::markTestSkipped('WordPress is not installed: run tools/install.sh test');
        }
        $process = proc_open(
            [PHP_BINARY, '-d', 'error_log=', __DIR__ . '/pages/site.php', $this->content, $what],
            [['file', '/dev/null', 'r'], ['pipe', 'w'], ['pipe', 'w']],
            $pipes,
            null,
            [
                'COATCHECK_DSN' => $this->socket, 'PATH' => (string) getenv('PATH'),
                'TEST_CONSTANTS' => (string) json_encode($constants),
            ],
        );
        $output = (string) stream_get_contents($pipes[1]);
        $log = (string) stream_get_contents($pipes[2]);
        proc_close($process);
        $answer = json_decode($output, true);
        self::assertSame(JSON_ERROR_NONE, json_last_error(), "$output\n$log");
        return $answer;
    }
}
