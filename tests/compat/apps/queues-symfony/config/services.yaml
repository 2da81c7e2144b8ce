services:
  App\OrderCommand:
    arguments: ['@messenger.default_bus']
    tags:
      - {name: console.command, command: 'shop:order'}
      - {name: messenger.message_handler, handles: stdClass, method: ship}
  # Debian has no DoctrineBundle, which registers these two.
  App\Connections: ~
  Symfony\Component\Messenger\Bridge\Doctrine\Transport\DoctrineTransportFactory:
    arguments: ['@App\Connections']
    tags: [messenger.transport_factory]
  # FrameworkBundle asks Composer whether the Redis bridge is installed.
  Symfony\Component\Messenger\Bridge\Redis\Transport\RedisTransportFactory:
    tags: [messenger.transport_factory]
