<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Auth;

use Coatcheck\Laravel\Session\CoatcheckSessionHandler;
use Coatcheck\Laravel\Session\Identity\Labeler;
use Illuminate\Auth\Events\OtherDeviceLogout;
use Illuminate\Container\Container;
use Illuminate\Contracts\Config\Repository as Config;
use Illuminate\Contracts\Events\Dispatcher;
use Illuminate\Foundation\Application;

/**
 * Makes Auth::logoutOtherDevices() and Jetstream end the user's other sessions.
 *
 * @internal
 */
final class OtherDevices
{
    private const JETSTREAM_PROVIDER = 'Laravel\Jetstream\JetstreamServiceProvider';
    private const JETSTREAM_COMPONENT = 'profile.logout-other-browser-sessions-form';

    public static function listen(Dispatcher $events, Labeler $labeler): void
    {
        $events->listen(OtherDeviceLogout::class, static function (OtherDeviceLogout $event) use ($labeler): void {
            $container = Container::getInstance();
            if ($labeler->isByGuard($event->guard) && $container->bound('session')) {
                CoatcheckSessionHandler::fromStore($container->make('session')->driver())?->userSessions($event->user)->endOthers();
            }
        });
    }

    /** Call this before the application boots. */
    public static function registerJetstreamForm(Application $app, Config $config): void
    {
        $app->booting(static function () use ($app, $config): void {
            if (($config->all()['jetstream']['stack'] ?? null) !== 'livewire') {
                return;
            }
            if ($config->get('session.driver') === 'coatcheck' || filled($config->get('coatcheck.migration.stage'))) {
                // Right after Jetstream's own component, so that the application can still replace it.
                $app->getProvider(self::JETSTREAM_PROVIDER)?->booted(static fn () => self::replaceJetstreamForm($app));
            }
        });
    }

    /** Until version 4, Jetstream registers its components when the Blade compiler is resolved. */
    private static function replaceJetstreamForm(Application $app): void
    {
        if (!$app->bound('livewire')) {
            return;
        }
        /** @psalm-suppress UndefinedClass it extends one of Jetstream's */
        $replace = static fn () => $app->make('livewire')->component(self::JETSTREAM_COMPONENT, LogoutOtherSessionsForm::class);
        if ($app->resolved('blade.compiler')) {
            $replace();
        } else {
            $app->afterResolving('blade.compiler', $replace);
        }
    }
}
