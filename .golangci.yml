version: "2"
run:
  build-tags: [cluster]
linters:
  enable:
    - bodyclose
    - copyloopvar
    - errorlint
    - gocritic
    - lll
    - misspell
    - nilerr
    - noctx
    - nolintlint
    - revive
    - unconvert
    - unparam
    - usestdlibvars
  settings:
    lll:
      line-length: 110
      tab-width: 1
    revive:
      rules:
        - name: exported
        - name: package-comments
        - name: var-naming
        - name: error-strings
        - name: indent-error-flow
  exclusions:
    presets: [std-error-handling]
    rules:
      # A test ends with its process; what it starts and opens needs no context to end sooner.
      - path: _test\.go
        linters: [noctx]
      # The transport that rabbit-hole is given reads and closes each body.
      - path: ^(internal/rabbitmq|operate/messages)/
        linters: [bodyclose]
      # What can't be broken: a very long word, such as an address, and a raw string that begins in the line.
      - source: '\S{80}|^\s*("[^"]*"|[^"/])*`'
        linters: [lll]
formatters:
  enable: [gofmt, goimports, gci]
  settings:
    gci:
      sections: [standard, default, prefix(warren)]
