# For `make release`, which sets the variables. It builds a snapshot, because that needs no tag and no remote,
# and publishes nothing. Times and modes are fixed, so that a commit always gives the same bytes.
version: 2
project_name: warren
snapshot:
  version_template: "{{ .Env.VERSION }}"
env: [CGO_ENABLED=0, GOWORK=off, GOFLAGS=-buildvcs=false]
before:
  hooks: [go run ./infra/agentbinary/embed]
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
    description: A highly available RabbitMQ cluster, and tests that it loses no confirmed message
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
