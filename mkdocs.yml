# The documentation site. `make docs` builds it with the packages of Debian 12 or 13.
site_name: coatcheck
site_description: A session store, lock service and cache for PHP
site_url: https://coatcheck.github.io/coatcheck/
repo_url: https://github.com/coatcheck/coatcheck
edit_uri: edit/main/docs/
site_dir: bin/site
strict: true

theme:
  name: material
  font: false
  features:
    - content.action.edit
    - content.code.copy

hooks:
  - tools/dev/mkdocs_hooks.py

markdown_extensions:
  - sane_lists
  - pymdownx.highlight:
      # The examples omit the opening tag.
      extend_pygments_lang:
        - {name: php, lang: php, options: {startinline: true}}
  - pymdownx.magiclink
  - pymdownx.superfences:
      custom_fences:
        - name: mermaid
          class: mermaid
          format: !!python/name:pymdownx.superfences.fence_code_format
  - toc:
      permalink: true
      # The same anchors as on GitHub.
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}

nav:
  - Overview: README.md
  - Install:
      - install.md
      - kubernetes.md
      - platforms.md
  - Connect a site:
      - sessions.md
      - php.md
      - laravel.md
      - symfony.md
      - wordpress.md
      - applications.md
      - migration.md
  - Operate:
      - cluster.md
      - on-call.md
      - data.md
      - capacity.md
      - security.md
      - monitoring.md
  - Look up:
      - glossary.md
      - commands.md
      - settings.md
      - PHP settings: https://github.com/coatcheck/coatcheck/blob/main/php.ini.example
      - rules.md
      - consistency.md
      - redis.md
      - protocol.md
      - performance.md
  - Work on it:
      - architecture.md
      - design.md
