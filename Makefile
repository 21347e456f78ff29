# Shortcuts for the commands of docs/CONTRIBUTING.md. CI runs `make ci vuln`.

.PHONY: test lint cross race ci vuln

test:
	go test ./...
	for mod in $$(find admin integrations -name go.mod); do go -C "$${mod%/*}" test ./... || exit; done

lint cross race:
	.ci/run $@

ci:
	.ci/run

vuln:
	go run golang.org/x/vuln/cmd/govulncheck@v1.10.0 ./...
