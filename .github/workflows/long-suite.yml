name: long-suite
on:
  schedule:
    - cron: "0 2 * * 0" # Every Sunday at 02:00 UTC.
  workflow_dispatch:
permissions:
  contents: read
jobs:
  shard:
    runs-on: ubuntu-latest
    timeout-minutes: 350
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2, 3, 4, 5, 6, 7, 8]
    steps:
      - uses: actions/checkout@v5
        with: {fetch-depth: 0} # One test builds the first release.
      - uses: ./.github/actions/setup
      - run: sudo .ci/install long-suite
      # The tests that simulate hosts or mount disks need root, and a skipped test does not count as passed.
      - run: sudo -H env "PATH=$PATH" make long-suite SHARD=${{ matrix.shard }}/8
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: shard-${{ matrix.shard }}
          include-hidden-files: true
          path: |
            test/results.json
            .warren/test-logs
