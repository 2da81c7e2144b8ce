name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  # The release suite cross-compiles the daemon.
  debian:
    strategy:
      fail-fast: false
      matrix:
        debian: [bookworm, trixie]
        target: [test, lint, test SUITE=deb, test SUITE=release]
    uses: ./.github/workflows/make.yml
    with:
      debian: ${{ matrix.debian }}
      target: ${{ matrix.target }}

  suites:
    strategy:
      fail-fast: false
      matrix:
        suite: [race, memory, browser, full, portable]
    uses: ./.github/workflows/make.yml
    with:
      target: test SUITE=${{ matrix.suite }}
