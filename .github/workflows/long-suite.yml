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
      - uses: ./.github/actions/setup
      # test/migrate/doc.go lists the Python clients.
      - run: sudo apt-get install -qy debootstrap openssh-server python3-celery python3-paho-mqtt python3-pika python3-qpid-proton python3-stomp
      # The tests that simulate hosts or mount disks need root, and a skipped test does not count as passed.
      - run: sudo --preserve-env env "PATH=$PATH" make long-suite RERUN=1 SHARD=${{ matrix.shard }}/8
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: shard-${{ matrix.shard }}
          include-hidden-files: true
          path: |
            test/results.json
            .warren/test-logs
