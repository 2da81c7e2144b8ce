# The matrix has the frameworks that Debian packages, which lag behind. This has their newest releases.
name: Frameworks

on:
  schedule:
    - cron: 43 4 * * 1
  workflow_dispatch:

permissions:
  contents: read

jobs:
  suite:
    name: ${{ matrix.package }} ${{ matrix.symfony || 'newest' }}
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        include:
          - { package: symfony, symfony: 5.4.*, php: "8.2", phpunit: ^9.6 }
          - { package: symfony, symfony: 6.4.*, php: "8.4" }
          - { package: symfony, symfony: 7.4.*, php: "8.4" }
          - { package: symfony, framework: symfony/framework-bundle }
          - { package: laravel, framework: laravel/framework }
          - { package: wordpress }
    env:
      COMPOSER_ROOT_VERSION: dev-main
      SYMFONY_REQUIRE: ${{ matrix.symfony }}
    defaults:
      run:
        working-directory: composer/${{ matrix.package }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          check-latest: true
      - uses: shivammathur/setup-php@v2
        with:
          php-version: ${{ matrix.php || 'latest' }}
          extensions: igbinary, mbstring, pcntl, pdo_sqlite, posix, redis, sodium
          ini-file: development
          ini-values: zend.assertions=1
          coverage: none
          # Flex applies SYMFONY_REQUIRE to every component.
          tools: ${{ matrix.symfony && 'flex' || 'composer' }}
      - run: |
          sudo apt-get update -qq
          sudo apt-get install -y --no-install-recommends redis-server
          make -C "$GITHUB_WORKSPACE" build ext
      # A test classifies the cache pools of all installed components.
      - if: matrix.framework == 'symfony/framework-bundle'
        run: composer require --dev --no-update symfony/{http-client,mailer,messenger,scheduler,translation}:'*'
      - name: Install the framework
        run: |
          composer config repositories.client path ../client
          composer update --no-interaction --no-progress ${PHPUNIT:+--with "phpunit/phpunit:$PHPUNIT"}
        env:
          PHPUNIT: ${{ matrix.phpunit }}
      - if: matrix.package == 'wordpress'
        run: |
          curl --fail --silent --show-error --location https://wordpress.org/latest.tar.gz | tar -xz -C "$RUNNER_TEMP"
          grep '^.wp_version' "$RUNNER_TEMP/wordpress/wp-includes/version.php"
          echo "COATCHECK_TEST_WORDPRESS=$RUNNER_TEMP/wordpress" >>"$GITHUB_ENV"
      - name: Test without the extension
        run: php vendor/bin/phpunit
      - name: Test with the extension
        run: php -d "extension=$GITHUB_WORKSPACE/phpext-shim/modules/coatcheck.so" vendor/bin/phpunit --exclude-group none
      # Otherwise a major release that composer.json excludes would go unnoticed.
      - name: Check that no newer release exists
        if: matrix.framework
        run: composer outdated --strict "$FRAMEWORK"
        env:
          FRAMEWORK: ${{ matrix.framework }}
