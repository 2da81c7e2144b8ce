# The application of the pod tests: a site on phpredis that has the Composer handler for its migration.
FROM coatcheck-php-fpm:default
USER root
RUN if command -v docker-php-ext-enable; then yes '' | pecl install redis && docker-php-ext-enable redis; \
    else apt-get update && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends php-redis; fi
COPY client /opt/coatcheck/client
COPY session-handler /opt/coatcheck/session-handler
COPY index.php /srv/
USER 33
