name: setup
description: Install Go, Pulumi and its Docker plugin.
runs:
  using: composite
  steps:
    - uses: actions/setup-go@v6
      with: {go-version: "1.27", check-latest: true}
    # Install the official Pulumi CLI and Docker plugin. Otherwise tools/install would build a substitute
    # plugin.
    - id: pinned
      shell: bash
      run: |
        awk '$1 == "github.com/pulumi/pulumi/sdk/v3" { print "cli=" substr($2, 2) }
          $1 == "github.com/pulumi/pulumi-docker/sdk/v4" { print "plugin=" substr($2, 2) }' go.mod >>"$GITHUB_OUTPUT"
    - uses: pulumi/actions@v6
      with:
        pulumi-version: ${{ steps.pinned.outputs.cli }}
    - run: pulumi plugin install resource docker ${{ steps.pinned.outputs.plugin }}
      shell: bash
    - name: Check that the official Docker plugin is used
      shell: bash
      run: make tools && test ! -e .warren/tools/.pulumi-resource-docker
