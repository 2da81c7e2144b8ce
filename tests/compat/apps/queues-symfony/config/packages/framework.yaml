framework:
  secret: test-secret
  http_method_override: false
  cache: {app: cache.adapter.coatcheck}
  messenger:
    enabled: true
    routing: {stdClass: async}
coatcheck:
  dsn: '%env(COATCHECK_DSN)%'
  session: {prefix: shop}
