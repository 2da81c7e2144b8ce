# Unprivileged nginx for the demos. The Compose files mount /etc/nginx/upstreams.conf.
#
#   docker build -f docker/nginx.Dockerfile -t coatcheck-nginx .
#
# Reuses the base of docker/php-fpm.Dockerfile to avoid pulling another image.
ARG PHP_IMAGE=php:8.2-fpm-bookworm

FROM ${PHP_IMAGE}
RUN apt-get update \
    && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends nginx-light \
    && rm -rf /var/lib/apt/lists/*
COPY docker/nginx.conf /etc/nginx/nginx.conf
USER www-data
EXPOSE 8131
STOPSIGNAL SIGQUIT
ENTRYPOINT []
CMD ["nginx", "-e", "/dev/stderr", "-g", "daemon off;"]
