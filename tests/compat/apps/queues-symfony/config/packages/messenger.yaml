framework:
  messenger:
    transports: {async: '%env(REDIS_TRANSPORT_DSN)%'}
