services:
  App\OrderCommand:
    arguments: ['@messenger.default_bus']
    tags:
      - {name: console.command, command: 'shop:order'}
      - {name: messenger.message_handler, handles: stdClass, method: ship}
  App\RefillCommand:
    arguments:
      - '@cache.app'
      - {coatcheck: '@coatcheck.session_handler', redis: '@app.redis_sessions'}
    tags:
      - {name: console.command, command: 'shop:refill'}
  app.redis:
    class: Redis
    calls:
      - connect: ['%kernel.project_dir%/var/redis.sock']
  app.redis_sessions:
    class: Symfony\Component\HttpFoundation\Session\Storage\Handler\RedisSessionHandler
    arguments: ['@app.redis']
  # Debian has no DoctrineBundle, which registers these two.
  App\Connections: ~
  Symfony\Component\Messenger\Bridge\Doctrine\Transport\DoctrineTransportFactory:
    arguments: ['@App\Connections']
    tags: [messenger.transport_factory]
  # FrameworkBundle asks Composer whether the Redis bridge is installed.
  Symfony\Component\Messenger\Bridge\Redis\Transport\RedisTransportFactory:
    tags: [messenger.transport_factory]
