# One host: the daemon, php-fpm, and the demo page on http://127.0.0.1:8131.
#
#   docker compose -f docker/compose.yaml up --build
#
# The two containers share the socket's volume, the scripts (read-only) and a private network, nothing
# else. The volume `data` keeps sessions, locks and values. The socket is of the group 10001, and php-fpm's user is in it.
services:
  coatcheck:
    image: coatcheck
    build:
      context: ..
      dockerfile: docker/Dockerfile
      args:
        GO_IMAGE: ${GO_IMAGE:-golang:1.26-bookworm}
    restart: unless-stopped
    read_only: true
    tmpfs:
      - /tmp
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    environment:
      COATCHECK_DATA: /var/lib/coatcheck
      COATCHECK_HTTP: 0.0.0.0:8131
      COATCHECK_GATE_ADDRESS: unix:/run/coatcheck/gate.sock
      COATCHECK_FPM: php-fpm:9000
      COATCHECK_FPM_STATUS: php-fpm:9001
      COATCHECK_DOCROOT: /srv/demo/public
    ports:
      - "127.0.0.1:8131:8131"
    volumes:
      - socket:/run/coatcheck
      - data:/var/lib/coatcheck
      - ../tools/demo:/srv/demo:ro

  php-fpm:
    image: coatcheck-php-fpm
    build:
      context: ..
      dockerfile: docker/php-fpm.Dockerfile
      args:
        PHP_IMAGE: ${PHP_IMAGE:-php:8.2-fpm-bookworm}
    restart: unless-stopped
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    environment:
      COATCHECK_DEMO_FRONT: coatcheck:8131
    volumes:
      - socket:/run/coatcheck
      - ../tools/demo:/srv/demo:ro
    depends_on:
      coatcheck:
        condition: service_healthy

volumes:
  socket:
  data:
