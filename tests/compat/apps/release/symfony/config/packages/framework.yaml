framework:
  secret: test-secret
  http_method_override: false
  router: {utf8: true}
  session: {storage_factory_id: session.storage.factory.native}
