# Three-node cluster demo on http://127.0.0.1:8131. Each node has its own php-fpm pool, and nginx
# balances requests across the pools. Every session is available on every node.
#
#   docker compose -f docker/compose.cluster.yaml up --build
#
# Each daemon shares a socket volume with its pool and discovers its peers by service name. Run
# `coatcheck members` in a daemon's container to list them. See docs/guides/cluster.md for the
# settings.
x-daemon: &daemon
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
  depends_on:
    secret:
      condition: service_completed_successfully

x-settings: &settings
  COATCHECK_DATA: /var/lib/coatcheck
  COATCHECK_CLUSTER_CLUSTER_ID: demo
  COATCHECK_CLUSTER_BOOTSTRAP_EXPECT: "3"
  COATCHECK_CLUSTER_SECRET_FILE: /secret/cluster
  COATCHECK_CLUSTER_BIND: 0.0.0.0:7946
  COATCHECK_CLUSTER_PEER_BIND: 0.0.0.0:7947
  COATCHECK_CLUSTER_JOIN: coatcheck-1:7946,coatcheck-2:7946,coatcheck-3:7946

x-pool: &pool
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
    COATCHECK_DEMO_ADDRESS: nginx:8131

services:
  # Generates the cluster secret on first start. In production, copy it to each node with mode 0600.
  secret:
    <<: *pool
    user: root
    restart: "no"
    cap_add: [CHOWN]
    command:
      - sh
      - -c
      - |
        set -eu
        test -s /secret/cluster && exit
        umask 077
        head -c 32 /dev/urandom | base64 >/secret/cluster.new
        chown 10001:10001 /secret/cluster.new
        mv /secret/cluster.new /secret/cluster
    volumes:
      - secret:/secret

  coatcheck-1:
    <<: *daemon
    environment:
      <<: *settings
      COATCHECK_CLUSTER_NAME: coatcheck-1
      COATCHECK_CLUSTER_ADVERTISE: coatcheck-1:7946
      COATCHECK_GATE_ADDRESS: 0.0.0.0:8133
    volumes:
      - socket-1:/run/coatcheck
      - data-1:/var/lib/coatcheck
      - secret:/secret:ro

  coatcheck-2:
    <<: *daemon
    environment:
      <<: *settings
      COATCHECK_CLUSTER_NAME: coatcheck-2
      COATCHECK_CLUSTER_ADVERTISE: coatcheck-2:7946
    volumes:
      - socket-2:/run/coatcheck
      - data-2:/var/lib/coatcheck
      - secret:/secret:ro

  coatcheck-3:
    <<: *daemon
    environment:
      <<: *settings
      COATCHECK_CLUSTER_NAME: coatcheck-3
      COATCHECK_CLUSTER_ADVERTISE: coatcheck-3:7946
    volumes:
      - socket-3:/run/coatcheck
      - data-3:/var/lib/coatcheck
      - secret:/secret:ro

  php-fpm-1:
    <<: *pool
    volumes:
      - socket-1:/run/coatcheck
      - ../tools/demo:/srv/demo:ro
    depends_on:
      coatcheck-1:
        condition: service_healthy

  php-fpm-2:
    <<: *pool
    volumes:
      - socket-2:/run/coatcheck
      - ../tools/demo:/srv/demo:ro
    depends_on:
      coatcheck-2:
        condition: service_healthy

  php-fpm-3:
    <<: *pool
    volumes:
      - socket-3:/run/coatcheck
      - ../tools/demo:/srv/demo:ro
    depends_on:
      coatcheck-3:
        condition: service_healthy

  # Any load balancer works; sticky sessions are not required.
  nginx:
    image: coatcheck-nginx
    build:
      context: ..
      dockerfile: docker/nginx.Dockerfile
      args:
        PHP_IMAGE: ${PHP_IMAGE:-php:8.2-fpm-bookworm}
    restart: unless-stopped
    read_only: true
    tmpfs:
      - /tmp
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    ports:
      - "127.0.0.1:8131:8131"
    volumes:
      - ../tools/demo:/srv/demo:ro
      - ./upstreams.cluster.conf:/etc/nginx/upstreams.conf:ro
    depends_on: [php-fpm-1, php-fpm-2, php-fpm-3]

volumes:
  secret:
  socket-1:
  socket-2:
  socket-3:
  data-1:
  data-2:
  data-3:
