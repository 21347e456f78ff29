name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * *" # the long form, every night
  workflow_dispatch: # the long form, before a release

permissions:
  contents: read

jobs:
  ci:
    runs-on: ubuntu-latest
    container:
      image: golang:1.26-bookworm # the end-to-end tests install Debian 12's ZooKeeper and its clients
      options: --privileged --init # the long form makes network, mount and process namespaces
    timeout-minutes: 180
    env:
      FORM: ${{ (github.event_name == 'schedule' || github.event_name == 'workflow_dispatch') && 'long' || 'ci' }}
      GOCACHE: /var/cache/zk/build
      GOMODCACHE: /var/cache/zk/modules
      GOLANGCI_LINT_CACHE: /var/cache/zk/lint
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the modules in integrations require a commit of the history
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE" # some tests read the history
      - uses: actions/cache@v6
        with:
          path: /var/cache/zk
          key: go-${{ env.FORM }}-${{ github.sha }} # a key is written only once, so each commit has its own
          restore-keys: |
            go-${{ env.FORM }}-
            go-
      - uses: mamba-org/setup-micromamba@v3 # for the linter and Kubernetes
        with:
          init-shell: none
      - run: make "$FORM"

  newest: # the other jobs use the Go of go.mod
    runs-on: ubuntu-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27.3"
      - run: go test -timeout 30m ./...

  macos:
    runs-on: macos-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - uses: actions/setup-go@v6
        with:
          go-version: "1.26"
      - run: ZK_TEST_LONG=1 go test -short -timeout 30m ./...

  windows:
    runs-on: windows-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - uses: actions/setup-go@v6
        with:
          go-version: "1.26"
      - run: go build ./...
      # The packages of `.ci/run long wine`. Tests of zkctl and of the manual need sh and signals.
      - run: go test -short -timeout 30m . ./internal/raftstore ./internal/platform/busyfile ./transport/... ./internal/raftnet ./internal/platform/socket
        env:
          ZK_TEST_LONG: "1"

  vuln:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with:
          go-version: "1.26"
          check-latest: true
      - run: make vuln
