# What is typed often. Nothing here is needed to build: go install ./cmd/weir
# docs/testing.md explains the tiers of tests.

.PHONY: build test race lint e2e soak figures bench page-lib ci

build:
	go build -o weir ./cmd/weir

test:
	go test ./...

race:
	go test -race ./...

lint:
	go vet ./...
	test -z "$$(gofmt -l .)"

# More tests at once than cores, since most of them wait.
e2e:
	.ci/tier e2e -parallel 4 -timeout 30m

soak:
	.ci/tier soak -timeout 12h

# Prints each figure beside its target, and what failed. It needs the machine to itself.
figures: SHELL := bash
figures:
	set -o pipefail; .ci/tier figures -v -parallel 1 -timeout 3h | tee figures.log | grep -E --line-buffered 'figure: |^ *--- FAIL|^(ok|FAIL|panic)'

# weir beside other tools; docs/figures.md says which. BENCH has flags, such as -jobs filter. pg_virtualenv is Debian's private Postgres.
bench:
	go build -o bench/bin/ ./cmd/weir
	go build -C bench -o bin/ . tool
	PATH="$(CURDIR)/bench/bin:$$PATH" $(if $(BENCH_POSTGRES),,$(if $(shell command -v pg_virtualenv),pg_virtualenv -t -o fsync=on env BENCH_POSTGRES=postgres://localhost/postgres)) bench $(BENCH)

# The libraries of the page, fetched again from npm; node/page/lib.sh has their versions.
page-lib:
	node/page/lib.sh

ci:
	.ci/run
