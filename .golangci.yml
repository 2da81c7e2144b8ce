# Used by `make lint`. tools/dev/install.sh pins the golangci-lint version.
version: "2"

run:
  timeout: 20m
  build-tags: [frankenphp, kubernetes, realapps, release, soak]

issues:
  max-issues-per-linter: 0
  max-same-issues: 0

linters:
  default: standard # errcheck, govet, ineffassign, staticcheck, unused
  enable:
    - bodyclose
    - errorlint
    - gocritic
    - misspell
    - nilerr
    - nolintlint
    - revive
    - unconvert
    - unparam
    - usestdlibvars
  settings:
    errcheck:
      # These errors resurface in the next read or write, or mean that the peer has disconnected.
      exclude-functions:
        - (net.Conn).SetDeadline
        - (net.Conn).SetReadDeadline
        - (net.Conn).SetWriteDeadline
        - (*net.UnixConn).SetReadDeadline
        - (*net.UnixConn).SetWriteDeadline
        - (*net/http.ResponseController).SetReadDeadline
        - (*net/http.ResponseController).SetWriteDeadline
        - (*bufio.Reader).Discard
        - (net/http.ResponseWriter).Write
        - io.WriteString
    nolintlint:
      require-explanation: true
      require-specific: true
    revive:
      rules:
        - name: blank-imports
        - name: context-as-argument
        - name: error-naming
        - name: exported
          arguments: [disableChecksOnConstants] # documented on their type
        - name: package-comments
        - name: receiver-naming
        - name: unexported-return
        - name: unused-parameter
        - name: var-naming
  exclusions:
    presets: [std-error-handling]
    rules:
      # Tests may ignore cleanup errors and call helpers with constant arguments.
      - path: _test\.go
        linters: [errcheck, unparam]

formatters:
  enable: [gofumpt]
