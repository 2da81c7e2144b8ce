<?php

declare(strict_types=1);

namespace Coatcheck\WordPress\Admin;

use Coatcheck\WordPress\Installation;

/**
 * Renders the settings page and the cache statistics in the admin bar.
 *
 * On multisite, flushing, managing the drop-in and viewing daemon statistics affect the whole
 * network and require a network administrator.
 */
final class SettingsPage
{
    private const SLUG = 'coatcheck';

    /** @var array{bool, string}|null the success flag and message of the submitted action */
    private ?array $outcome = null;

    public function __construct(private readonly Installation $installation)
    {
    }

    /** Adds the page to the site or network admin menu. */
    public function addToMenu(): void
    {
        [$parent, $capability] = is_network_admin()
            ? ['settings.php', 'manage_network_options']
            : ['options-general.php', 'manage_options'];
        $hook = add_submenu_page($parent, 'coatcheck', 'coatcheck', $capability, self::SLUG, $this->render(...));
        add_action("load-$hook", $this->handleAction(...));
    }

    public function addToAdminBar(\WP_Admin_Bar $bar): void
    {
        $info = Installation::cache()?->info();
        if ($info === null || !current_user_can('manage_options')) {
            return;
        }
        $percent = 100 * $info['hits'] / max(1, $info['hits'] + $info['misses']);
        $bar->add_node([
            'id' => 'coatcheck',
            'title' => $info['error'] === null
                ? sprintf('Cache: %d%% hits, %d round trips', $percent, $info['round_trips'])
                : 'Cache: unavailable',
            'href' => admin_url('options-general.php?page=' . self::SLUG),
        ]);
    }

    /**
     * @param array<array-key, string> $links
     * @return array<array-key, string>
     */
    public function addSettingsLink(array $links): array
    {
        $url = admin_url('options-general.php?page=' . self::SLUG);
        return [sprintf('<a href="%s">Settings</a>', esc_url($url)), ...$links];
    }

    /** Warns on the Plugins and settings screens if the cache is inactive or outdated. */
    public function renderSetupNotice(): void
    {
        $isRelevantScreen = ($GLOBALS['pagenow'] ?? '') === 'plugins.php' || ($_GET['page'] ?? '') === self::SLUG;
        $notice = $isRelevantScreen && self::canManageNetwork() ? $this->installation->setupNotice() : null;
        if ($notice !== null) {
            printf('<div class="notice notice-warning" id="coatcheck-setup"><p>coatcheck: %s</p></div>', esc_html($notice));
        }
    }

    /** Authorizes and runs the submitted form action. */
    public function handleAction(): void
    {
        $action = $_POST['coatcheck_action'] ?? null;
        if (!is_string($action)) {
            return;
        }
        check_admin_referer("coatcheck-$action");
        if (!($action === 'test' ? current_user_can('manage_options') : self::canManageNetwork())) {
            wp_die('Sorry, you are not allowed to manage the object cache.', '', ['response' => 403]);
        }
        $this->outcome = $this->installation->run($action);
    }

    public function render(): void
    {
        echo '<div class="wrap"><h1>coatcheck</h1>';
        if ($this->outcome !== null) {
            [$succeeded, $message] = $this->outcome;
            printf(
                '<div class="notice notice-%s" id="coatcheck-outcome"><p>%s</p></div>',
                $succeeded ? 'success' : 'error',
                esc_html($message),
            );
        }
        $status = $this->installation->status();
        echo '<table class="widefat striped" style="max-width: 60em"><tbody>';
        foreach (self::canManageNetwork() ? $status : array_slice($status, 0, 1) as $label => $value) {
            printf('<tr><th scope="row">%s</th><td>%s</td></tr>', esc_html($label), esc_html($value));
        }
        echo '</tbody></table>';
        foreach ($this->buttons() as $action => $label) {
            echo '<form method="post" style="display: inline-block; margin: 1em 1em 0 0">';
            wp_nonce_field("coatcheck-$action");
            printf('<input type="hidden" name="coatcheck_action" value="%s">', esc_attr($action));
            printf('<button class="button">%s</button></form>', esc_html($label));
        }
        echo '</div>';
    }

    /** @return array<string, string> button labels, indexed by action */
    private function buttons(): array
    {
        $buttons = ['test' => 'Test the connection'];
        if (self::canManageNetwork()) {
            $state = $this->installation->canModifyFiles() ? $this->installation->state() : 'foreign';
            $buttons += array_filter([
                'flush' => in_array($this->installation->state(), ['enabled', 'outdated'], true) ? 'Flush the cache' : '',
                'enable' => ['disabled' => 'Enable the object cache', 'outdated' => 'Update the drop-in'][$state] ?? '',
                'disable' => in_array($state, ['enabled', 'outdated'], true) ? 'Disable the object cache' : '',
            ]);
        }
        return $buttons;
    }

    private static function canManageNetwork(): bool
    {
        return current_user_can(is_multisite() ? 'manage_network_options' : 'manage_options');
    }
}
