name: test
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/setup
      # images/build pulls the official images when a registry is reachable.
      - run: sudo .ci/install unit-strict
      - run: sudo -H env "PATH=$PATH" make test FULL=1
  test-integration:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/setup
      - run: sudo .ci/install test-integration
      # The tests that simulate hosts need root, and a skipped test does not count as passed.
      - run: sudo -H env "PATH=$PATH" make test-integration
  race-and-macos:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/setup
      - run: make --keep-going unit-race vet-macos
  govulncheck:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with: {go-version: "1.27", check-latest: true}
      - run: go install golang.org/x/vuln/cmd/govulncheck@latest
      - run: govulncheck ./...
      - run: govulncheck -C clients ./...
