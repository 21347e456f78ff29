# Shortcuts for the commands of docs/internals/contributing.md. CI runs `make ci vuln`, and `make long` every night.

.PHONY: test lint cross race long ci vuln

test:
	go test ./...
	for mod in $$(find admin integrations -name go.mod); do go -C "$${mod%/*}" test ./... || exit; done

lint cross race long:
	.ci/run $@

ci:
	.ci/run

vuln:
	go run golang.org/x/vuln/cmd/govulncheck@v1.10.0 ./...
