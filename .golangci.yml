# golangci-lint run ./... passes in each module: here, in failover, bench, examples/official and examples/observability.
# .ci/run relies on it for the checks of go vet and staticcheck, and runs gofmt itself.
version: "2"

linters:
  default: none
  enable:
    - asciicheck
    - bidichk
    - copyloopvar
    - durationcheck
    - gocheckcompilerdirectives
    - govet
    - intrange
    - makezero
    - misspell
    - nolintlint
    - reassign
    - staticcheck
    - unconvert
    - unused
  settings:
    staticcheck:
      # These are the default checks of the staticcheck command. QF are suggestions.
      checks: ["all", "-QF*", "-ST1000", "-ST1003", "-ST1016", "-ST1020", "-ST1021", "-ST1022", "-ST1023", "-SA9003"]
