# What is typed often. Nothing here is needed to build: CGO_ENABLED=0 go install ./cmd/weir
# contributing/testing.md explains the tiers of tests.

.PHONY: build sim-exact dist test quick race lint gate e2e soak figures bench bench-functions bench-machines bench-queues bench-links bench-sick bench-failover bench-nexmark bench-users page-lib model-check ci ci-full coverage

# As in the README's commands, so that all share one build.
export CGO_ENABLED ?= 0

# As in .ci/run: with -trimpath, the build cache serves a clone at any path.
export GOFLAGS := $(shell go env GOFLAGS) -trimpath

# Where .ci/run installs MinIO, DuckDB and uv.
tools_dir := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/weir
export PATH := $(PATH):$(tools_dir)/minio/bin:$(tools_dir)/duckdb/bin:$(tools_dir)/uv/bin

build:
	go build -o weir ./cmd/weir

# ./weir-sim, the simulator in which a seed replays exactly. Its Go runtime is edited, so the first build compiles everything again.
sim-exact:
	go run ./sim/internal/exactbuild

# Archives, Debian packages, an OCI image and checksums in dist/, for Linux and macOS on amd64 and arm64. TARGETS selects, such as TARGETS=linux/amd64.
dist:
	go run -C packaging . $(TARGETS)

test:
	go test ./...

# Tests the packages that differ from the last commit, or from SINCE, and those that import them.
quick:
	.ci/quick $(SINCE)

# The whole default tier. CI runs a part of it: .ci/race, which also gives the reason for -cpu 1.
race:
	CGO_ENABLED=1 go test -race -cpu 1 -timeout 40m ./...

# The static checks of the gate.
lint:
	.ci/run lint

gate:
	.ci/tier gate -timeout 40m

e2e:
	.ci/tier e2e -timeout 60m

soak:
	.ci/platforms
	.ci/tier soak -timeout 12h
	$(MAKE) race

# Prints each figure beside its target, and what failed. It needs the machine to itself.
figures: SHELL := bash
figures:
	set -o pipefail; .ci/tier figures -v -parallel 1 -timeout 3h | tee figures.log | grep -E --line-buffered 'figure: |^ *--- FAIL|^(ok|FAIL|panic)'

# weir beside other tools; docs/figures.md says which. BENCH has flags, such as -jobs filter. pg_virtualenv is Debian's private Postgres,
# and withservers starts a MinIO and a kfake. Without BENCH, bench-queues follows.
bench:
	go build -o bench/bin/ ./cmd/weir ./internal/servertest/withservers ./internal/servertest/s3cat
	go build -C bench -o bin/ . ./loop tool
	PATH="$(CURDIR)/bench/bin:$$PATH:/usr/sbin" $(if $(BENCH_POSTGRES),,$(if $(shell command -v pg_virtualenv),pg_virtualenv -t -o fsync=on env BENCH_POSTGRES=postgres://localhost/postgres)) withservers bench $(BENCH)
	$(if $(BENCH),,$(MAKE) bench-queues)

# Python functions in weir, a process pool, Dask, Celery, Ray Data and Daft. BENCH has flags, such as --jobs wait or --peer-runs 0.
bench-functions:
	go build -o bench/bin/ ./cmd/weir
	python3 -m venv bench/bin/venv
	bench/bin/venv/bin/pip install --quiet -r bench/functions/requirements.txt
	PYTHONDONTWRITEBYTECODE=1 bench/bin/venv/bin/python bench/functions/main.py --weir bench/bin/weir $(BENCH)

# How busy a run keeps many nodes, whose functions sleep. It needs Linux. BENCH has flags, such as --hosts 16 or --round-trip 50.
bench-machines:
	go build -o bench/bin/ ./cmd/weir
	PYTHONDONTWRITEBYTECODE=1 python3 bench/machines/main.py --weir bench/bin/weir $(BENCH)

# Empty jobs in weir, asynq and River. The rivals need Debian's redis-server and postgresql. BENCH has flags, such as -tools weir.
bench-queues:
	go build -o bench/bin/ ./cmd/weir
	go build -C bench -o bin/ ./queues
	PATH="$(CURDIR)/bench/bin:$$PATH" queues $(BENCH)
	$(if $(BENCH),,PATH="$(CURDIR)/bench/bin:$$PATH" queues -batch 100)

# weir's links beside NATS, gRPC and raw QUIC. BENCH has flags, such as -cases 16KiB. The paths other than loopback need root.
bench-links: bench/bin/nats-server
	go build -o bench/bin/ ./cmd/weir
	go build -C bench -o bin/ ./links
	PATH="$(CURDIR)/bench/bin:$$PATH" links $(BENCH)

# A batch with one slow, broken or flapping worker. BENCH has flags, such as -cases broken or -weir PROGRAM.
bench-sick:
	go build -o bench/bin/ ./cmd/weir
	go build -C bench -o bin/ ./sick
	PATH="$(CURDIR)/bench/bin:$$PATH" sick $(BENCH)

# Failover on slow disks and long paths, beside etcd if that is in the PATH. BENCH has flags, such as -conditions syncs or -weir PROGRAM.
bench-failover:
	go build -o bench/bin/ ./cmd/weir
	go build -C bench -o bin/ ./failover
	PATH="$(CURDIR)/bench/bin:$$PATH:/usr/sbin" failover $(BENCH)

# The queries of Nexmark in weir and in DuckDB. BENCH has flags, such as -runs 1 or -queries q5.
bench-nexmark:
	go build -o bench/bin/ ./cmd/weir
	go build -C bench -o bin/ ./nexmark
	PATH="$(CURDIR)/bench/bin:$$PATH" nexmark $(BENCH)

# 500,000 users through two endpoints and a merge into Postgres, on 23 nodes. BENCH is another number of users.
bench-users:
	go build -o bench/bin/ ./cmd/weir
	PATH="$(CURDIR)/bench/bin:$$PATH:/usr/sbin" $(if $(BENCH_POSTGRES),,pg_virtualenv -t -o fsync=on env BENCH_POSTGRES=postgres://localhost/postgres) bench/users.sh $(BENCH)

bench/bin/nats-server:
	GOBIN="$(CURDIR)/bench/bin" go install github.com/nats-io/nats-server/v2@v2.15.3

# The libraries of the page, fetched again from npm; internal/page/lib.sh has their versions.
page-lib:
	internal/page/lib.sh

# Checks the model of Raft with weir's adjustments, which consensus/DESIGN.md describes. It needs spin and gcc.
model-check:
	consensus/model/check.sh

ci:
	.ci/run

# STAGES names some stages to run instead of all, such as STAGES='scripts browser'.
ci-full:
	.ci/run $(or $(STAGES),full)

# The share of each package's statements that the gate reaches, beside that of all tests of ci-full.
coverage:
	.ci/coverage
