name: Bug report
description: Something does not work as documented, or works worse than with files or Redis
labels: [bug]
body:
  - type: markdown
    attributes:
      value: >
        Do not post session IDs, session data or secrets. Report a vulnerability privately, from the
        repository's Security tab.
  - type: textarea
    id: behavior
    attributes:
      label: What happened, and what did you expect?
      description: Include the steps to reproduce it, and what `files` or Redis does if you know.
    validations:
      required: true
  - type: textarea
    id: doctor
    attributes:
      label: Output of `coatcheck doctor`
      description: Run it as root on the affected host. To check php-fpm too, add `--pool` with the pool's socket.
      render: text
    validations:
      required: true
  - type: textarea
    id: environment
    attributes:
      label: Environment
      description: >
        The output of `coatcheck --version`, the versions of PHP, the framework or application and the operating
        system, whether the extension is loaded, and whether the daemon is standalone or part of a cluster.
    validations:
      required: true
  - type: textarea
    id: logs
    attributes:
      label: Logs
      description: The relevant lines of the daemon's log and of PHP's error log.
      render: text
