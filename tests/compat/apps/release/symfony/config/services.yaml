services:
  App\Controller: {autowire: true, tags: [controller.service_arguments]}
