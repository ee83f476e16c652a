name: ci

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the tests of upgrades run earlier releases
      - uses: actions/setup-python@v5
        with:
          python-version: "3.11"
      - uses: actions/setup-java@v4
        with:
          distribution: temurin
          java-version: "17"
      - uses: actions/setup-go@v5
        with:
          go-version-file: tests/support/drivers/go.mod
          cache-dependency-path: tests/support/drivers/go.sum
      - uses: mamba-org/setup-micromamba@v2
      - run: sudo apt-get update -qq && sudo apt-get install -y -qq redis-server kcat postgresql pgbouncer nats-server rabbitmq-server prometheus
      - name: Allow user namespaces, because the tests with small disks and several hosts need them
        run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
      - run: .ci/run

  macos: # what a laptop needs: the README's two commands, and the broker for development with its registry
    runs-on: macos-15
    timeout-minutes: 30
    env:
      PIP_ONLY_BINARY: ":all:" # a laptop may have no compiler
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # as in a user's clone
      - uses: actions/setup-python@v5
        with:
          python-version: "3.11"
      - run: make run
      - run: make test
      - run: >-
          .venv/bin/python -m pytest
          tests/interop/local/test_process.py
          tests/interop/net/test_development.py
          tests/interop/net/test_listening.py
          tests/interop/net/test_serve_with_command.py
          tests/unit/registry
