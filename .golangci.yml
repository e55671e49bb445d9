version: "2"
run:
  build-tags: [cluster]
linters:
  enable:
    - bodyclose
    - copyloopvar
    - errorlint
    - gocritic
    - godot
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
    misspell:
      # These are the terms that the documentation uses, and that readers search for.
      extra-words:
        - {typo: folder, correction: directory}
        - {typo: folders, correction: directories}
    revive:
      rules:
        - name: exported
        - name: package-comments
        - name: var-naming
        - name: error-strings
        - name: error-naming
        - name: error-return
        - name: indent-error-flow
  exclusions:
    presets: [std-error-handling]
    rules:
      # Commands and connections in a test do not need a context, because they end when the test exits.
      - path: _test\.go
        linters: [noctx]
      # The HTTP transport that Warren passes to rabbit-hole reads and closes every response body.
      - path: ^(internal/rabbitmq|operate/messages)/
        linters: [bodyclose]
      # Archives use X25519 keys, which every release of the age command and of Warren can read.
      - text: 'SA1019: filippo.io/age\.\w+X25519'
        linters: [staticcheck]
      # A line cannot be wrapped if it contains a very long word, such as a URL, or starts a raw string.
      - source: '\S{80}|^\s*("[^"]*"|[^"/])*`'
        linters: [lll]
formatters:
  enable: [gofmt, goimports, gci]
  settings:
    gci:
      sections: [standard, default, prefix(warren)]
