# Runs the tests on the newest official image of each series in topology.CurrentSeries, so that a release of
# RabbitMQ that breaks Warren is noticed within a week.
name: newest-images
on:
  schedule:
    - cron: "0 2 * * 3" # Every Wednesday at 02:00 UTC.
  workflow_dispatch:
permissions:
  contents: read
jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 240
    strategy:
      fail-fast: false
      matrix:
        series: ["4.4", "4.3"]
    env:
      WARREN_TEST_IMAGE: rabbitmq:${{ matrix.series }}-management
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/setup
      - run: sudo .ci/install cluster-tests
      # The tests that simulate hosts need root, and a skipped test does not count as passed.
      - run: sudo -H env "PATH=$PATH" "WARREN_TEST_IMAGE=$WARREN_TEST_IMAGE" make --keep-going journey cluster-tests
      - if: ${{ !cancelled() }}
        run: |
          sudo -H env "PATH=$PATH" images/build celery:5.5
          sudo -H env "PATH=$PATH" "WARREN_TEST_IMAGE=$WARREN_TEST_IMAGE" tools/cluster-tests ./test/shop
