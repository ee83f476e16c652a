name: nightly

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  nightly:
    runs-on: ubuntu-24.04
    timeout-minutes: 360 # GitHub's limit
    strategy:
      fail-fast: false
      matrix:
        target: [nightly, nightly-bugs, nightly-lowest, nightly-kafka, kafka-tests, test-image, docs]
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
      - run: sudo apt-get update -qq && sudo apt-get install -y -qq redis-server kcat postgresql pgbouncer
      - run: npm ci --prefix examples/node_kafkajs --ignore-scripts
      - uses: mamba-org/setup-micromamba@v2
      - name: Install Valkey and SeaweedFS, because their tests are skipped without them
        run: |
          micromamba create --quiet --yes --prefix "$RUNNER_TEMP/valkey" --override-channels --channel conda-forge valkey-server
          sudo ln -s "$RUNNER_TEMP/valkey/bin/valkey-server" /usr/local/bin/
          micromamba create --quiet --yes --prefix "$RUNNER_TEMP/seaweedfs" --override-channels --channel conda-forge seaweedfs
          sudo ln -s "$RUNNER_TEMP/seaweedfs/bin/weed" /usr/local/bin/
      - name: Allow user namespaces, because Kafka's tests and those with small disks and several hosts need them
        run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
      - name: Restore the queue of the last night
        if: matrix.target == 'nightly'
        uses: actions/cache/restore@v4
        with:
          path: ~/.cache/tautolog/nightly-queue.txt
          key: nightly-queue-${{ github.run_id }}-${{ github.run_attempt }} # a cache cannot be overwritten
          restore-keys: nightly-queue-
      - run: make ${{ matrix.target }} MINUTES=330
      - name: Keep the results and the logs of Kafka's tests
        if: always() && matrix.target == 'kafka-tests'
        uses: actions/upload-artifact@v4
        with:
          name: kafka-tests
          path: build/kafka-tests/runs/
      - name: Save the queue, also after a failure
        if: always() && matrix.target == 'nightly'
        uses: actions/cache/save@v4
        with:
          path: ~/.cache/tautolog/nightly-queue.txt
          key: nightly-queue-${{ github.run_id }}-${{ github.run_attempt }}
