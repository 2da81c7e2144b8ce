<?xml version="1.0"?>
<!--
    The packages are analyzed against Debian 12's Laravel, Symfony and WordPress. Level 3 would need null checks
    that cannot fail, because Psalm does not narrow types through `?->` or across method calls.
-->
<psalm xmlns="https://getpsalm.org/schema/config" errorLevel="4" phpVersion="8.1" autoloader="tools/ci/psalm/autoload.php"
       findUnusedCode="false" findUnusedBaselineEntry="false">
    <projectFiles>
        <directory name="composer"/>
        <ignoreFiles allowMissingFiles="true">
            <directory name="composer/*/tests"/>
            <directory name="composer/*/vendor"/>
            <directory name="composer/client/stubs"/>
            <directory name="/usr/share/php"/>
            <!-- Its parent is Jetstream's, which Debian does not package. -->
            <file name="composer/laravel/src/Auth/LogoutOtherSessionsForm.php"/>
        </ignoreFiles>
    </projectFiles>
    <stubs>
        <file name="phpext-shim/coatcheck.stub.php"/>
        <!-- WordPress has no autoloader. -->
        <file name="/usr/share/wordpress/wp-admin/includes/plugin.php"/>
        <file name="/usr/share/wordpress/wp-includes/capabilities.php"/>
        <file name="/usr/share/wordpress/wp-includes/class-wp-admin-bar.php"/>
        <file name="/usr/share/wordpress/wp-includes/class-wp-error.php"/>
        <file name="/usr/share/wordpress/wp-includes/class-wpdb.php"/>
        <file name="/usr/share/wordpress/wp-includes/default-constants.php"/>
        <file name="/usr/share/wordpress/wp-includes/formatting.php"/>
        <file name="/usr/share/wordpress/wp-includes/functions.php"/>
        <file name="/usr/share/wordpress/wp-includes/link-template.php"/>
        <file name="/usr/share/wordpress/wp-includes/load.php"/>
        <file name="/usr/share/wordpress/wp-includes/pluggable.php"/>
        <file name="/usr/share/wordpress/wp-includes/plugin.php"/>
    </stubs>
    <issueHandlers>
        <UndefinedClass>
            <errorLevel type="suppress">
                <!-- Used only if the application has loaded them. -->
                <referencedClass name="Mockery\LegacyMockInterface"/>
                <referencedClass name="Swoole\*"/>
                <referencedClass name="WP_CLI"/>
                <referencedClass name="WP_SQLite_DB"/>
                <!-- Added after Laravel 8. -->
                <referencedClass name="Illuminate\Foundation\Console\AboutCommand"/>
                <!-- Added in Symfony 8.2. -->
                <referencedClass name="Symfony\Component\HttpFoundation\Session\Storage\Handler\ClearableSessionHandlerInterface"/>
            </errorLevel>
        </UndefinedClass>
        <UndefinedDocblockClass>
            <errorLevel type="suppress">
                <!-- Added after Laravel 8. -->
                <referencedClass name="Illuminate\Cache\Limiters\LimiterTimeoutException"/>
            </errorLevel>
        </UndefinedDocblockClass>
        <UndefinedInterfaceMethod>
            <errorLevel type="suppress">
                <!-- The application has these methods, but Laravel 8's contract omits them. -->
                <referencedMethod name="Illuminate\Contracts\Foundation\Application::rebinding"/>
                <referencedMethod name="Illuminate\Contracts\Foundation\Application::terminating"/>
            </errorLevel>
        </UndefinedInterfaceMethod>
        <InvalidGlobal>
            <errorLevel type="suppress">
                <!-- Psalm takes its closures for the global scope. -->
                <file name="composer/wordpress/dropin/object-cache.php"/>
            </errorLevel>
        </InvalidGlobal>
        <InvalidThrow>
            <errorLevel type="suppress">
                <!-- Added after Laravel 8. -->
                <referencedClass name="Illuminate\Cache\Limiters\LimiterTimeoutException"/>
                <!-- Extends Throwable since psr/cache 2. -->
                <referencedClass name="Psr\Cache\InvalidArgumentException"/>
            </errorLevel>
        </InvalidThrow>
        <ParamNameMismatch>
            <errorLevel type="suppress">
                <!-- Their parent class in Symfony already differs from PHP's interfaces. -->
                <file name="composer/symfony/src/Session/CoatcheckSessionHandler.php"/>
                <file name="composer/symfony/src/Session/DualWriteSessionHandler.php"/>
            </errorLevel>
        </ParamNameMismatch>
        <UnrecognizedStatement>
            <errorLevel type="suppress">
                <!-- Psalm does not support the conditional declaration of an interface. -->
                <file name="composer/laravel/src/Cache/FlushesLocks.php"/>
                <file name="composer/symfony/src/Session/ClearsSessions.php"/>
            </errorLevel>
        </UnrecognizedStatement>
    </issueHandlers>
</psalm>
