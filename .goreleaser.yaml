# Used by `make release`, which sets the environment variables. It builds a snapshot, which needs neither a
# tag nor a remote, and publishes nothing. Timestamps and file modes are fixed, so that the build is
# reproducible.
version: 2
project_name: warren
snapshot:
  version_template: "{{ .Env.VERSION }}"
# `warren version` prints the commit that -buildvcs records.
env: [CGO_ENABLED=0, GOWORK=off, GOFLAGS=-buildvcs=true]
before:
  hooks: [go run ./internal/agentbinary/embed]
builds:
  - main: ./cmd/warren
    goos: [linux, darwin]
    goarch: [amd64, arm64]
    tags: [release]
    flags: [-trimpath]
    ldflags: [-s -w]
    mod_timestamp: "{{ .Env.COMMIT_SECONDS }}"
archives:
  - builds_info: {owner: root, group: root, mode: 0755}
    files:
      - src: LICENSE
        info: &text {owner: root, group: root, mode: 0644, mtime: "{{ .Env.COMMIT_DATE }}"}
      - src: README.md
        info: *text
nfpms:
  - formats: [deb]
    description: Deploys highly available RabbitMQ clusters and verifies them under faults
    maintainer: The Warren maintainers
    license: Apache-2.0
    section: net
    mtime: "{{ .Env.COMMIT_DATE }}"
    contents:
      - {src: LICENSE, dst: /usr/share/doc/warren/copyright, file_info: {mode: 0644}}
checksum:
  name_template: checksums.txt
release:
  disable: true
