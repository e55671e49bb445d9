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
      - uses: actions/setup-go@v6
        with: {go-version: "1.26", check-latest: true}
      - run: sudo apt-get update -q && sudo apt-get install -qy docker-registry python3-pika shellcheck
      # Install the official Pulumi CLI and Docker plugin. Otherwise tools/install would build a substitute
      # plugin.
      - id: pinned
        run: |
          awk '$1 == "github.com/pulumi/pulumi/sdk/v3" { print "cli=" substr($2, 2) }
            $1 == "github.com/pulumi/pulumi-docker/sdk/v4" { print "plugin=" substr($2, 2) }' go.mod >>"$GITHUB_OUTPUT"
      - uses: pulumi/actions@v6
        with:
          pulumi-version: ${{ steps.pinned.outputs.cli }}
      - run: pulumi plugin install resource docker ${{ steps.pinned.outputs.plugin }}
      - name: Check that the official Docker plugin is used
        run: make tools && test ! -e .warren/tools/.pulumi-resource-docker
      # images/build pulls the official images when a registry is reachable.
      - run: make test
  govulncheck:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with: {go-version: "1.26", check-latest: true}
      - run: go install golang.org/x/vuln/cmd/govulncheck@latest
      - run: govulncheck ./...
      - run: govulncheck -C clients ./...
