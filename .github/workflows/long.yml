name: Long tests

on:
  schedule:
    - cron: 17 3 * * *
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # Benchmarks are left out, because shared runners are too noisy for them.
  long:
    strategy:
      fail-fast: false
      matrix:
        suite: [fuzz, all-memory, chaos, chaos-cluster, seeds, soak, soak-limit, agents, apps, matrix, arm64, fresh, kubernetes, docker]
    uses: ./.github/workflows/make.yml
    with:
      target: test SUITE=${{ matrix.suite }}
