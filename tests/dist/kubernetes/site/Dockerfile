# The application of the pod tests: a site on phpredis.
FROM coatcheck-php-fpm:default
USER root
RUN if command -v docker-php-ext-enable; then yes '' | pecl install redis && docker-php-ext-enable redis; \
    else apt-get update && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends php-redis; fi
COPY index.php /srv/
USER 33
# POOL has further lines for the pool, so that one image serves every stage of the migration.
CMD ["sh", "-ec", "printenv POOL | cat /usr/local/etc/coatcheck/php-fpm.conf - >/tmp/fpm.conf; exec php-fpm --nodaemonize --fpm-config /tmp/fpm.conf"]
