version: "2"

run:
  relative-path-mode: cfg

linters:
  default: none
  enable:
    - govet
    - ineffassign
    - lll
    - revive
    - staticcheck
    - unused
  settings:
    lll:
      line-length: 120
      tab-width: 4
    revive: # no rule that needs types: revive would load them again, with a go command for each import
      rules:
        - name: blank-imports
        - name: context-as-argument
          arguments: [{allow-types-before: "*testing.T,*testing.B,*testing.F,testing.TB,*rapid.T"}]
        - name: dot-imports
        - name: error-naming
        - name: exported
          arguments: [disable-stuttering-check]
        - name: file-header # and not the linter goheader, which runs git for every file
          arguments: ["^ SPDX-License-Identifier: Apache-2.0$"]
        - name: increment-decrement
        - name: package-comments
        - name: range
        - name: receiver-naming
        - name: unreachable-code
    staticcheck:
      # SA5011 does not see that Fatalf ends a test.
      checks: ["SA*", "-SA5011", "S1*", "ST*", "-ST1000", "-ST1003", "-ST1016", "-ST1020", "-ST1021", "-ST1022"]
  exclusions:
    rules:
      # Tests check that a nil context is refused.
      - {path: _test\.go$, text: SA1012}
      # Only public packages must document every exported name.
      - {path: (^|/)internal/, text: "^exported: "}
      # A row of a test's table is easier to read on one line.
      - {path: _test\.go$, linters: [lll]}

formatters:
  enable: [gofmt]

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
