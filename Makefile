# What is typed often. Nothing here is needed to build: go build -o weir ./cmd/weir

.PHONY: build test race lint figures series parallel ordered jobs random sim-jobs sim-night page-lib ci

build:
	go build -o weir ./cmd/weir

test:
	go test ./...

race:
	go test -race ./...

lint:
	go vet ./...
	test -z "$$(gofmt -l .)"

# The figures of the README, measured on this machine in about eight minutes; add a row in
# internal/cli/figures_test.go.
figures:
	WEIR_FIGURES=1 go test ./internal/cli ./stream -run "^Test(Hop|Gather|Lossy)?Figures$$" -v -count=1 -timeout=20m -p 1
	WEIR_FIGURES=1 go test ./node -run "^TestSilentLinkIsNamed$$" -count=1
	go test ./internal/cli -run "^TestMergeChanges$$" -merge-rate 20000 -merge-gap 250ms -v -count=1
	$(MAKE) jobs

# Ten million users through two services, in some minutes: no node may take more than 150 MiB.
series:
	go test ./internal/cli -run "^TestSeries$$" -series-users 10000000 -v -count=1 -timeout 30m

# One million users through two services at once.
parallel:
	go test ./internal/cli -run "^TestParallel$$" -series-users 1000000 -v -count=1 -timeout 30m

# 1 GiB through weir pipe --ordered and through the shell: both must print the same bytes.
ordered: build
	numbers() { seq 1 inf | head -c 1G; }; \
	test "$$(numbers | ./weir pipe --ordered -j 4 'grep 7 | sed s/7/x/' | sha256sum)" = "$$(numbers | grep 7 | sed s/7/x/ | sha256sum)"

# The figures of docs/jobs.md, in two minutes. It fails if one misses its target, so it needs a quiet machine.
jobs:
	go test ./internal/cli -run "^TestJobFigures$$" -job-figures -v -count=1

# Two thousand small pipelines drawn from seeds, each compared with a plain loop: an hour. One that
# fails is printed with the command that runs it again.
random:
	go test ./internal/cli -run TestRandomPipelines -random-runs 2000 -random-seed "$$(date +%s)" -count=1 -timeout 3h

# Jobs in the simulator, with 300 seeds of faults: a quarter of an hour.
sim-jobs:
	go test ./sim -run "^TestJobsUnderFaults$$" -job-seeds 300 -count=1 -timeout 2h

# An hour of chaos: each seed that fails is printed with the command that runs it again.
sim-night:
	go run ./cmd/weir sim --chaos medium --nodes 9 --seeds 1..3000

# The libraries of the page, fetched again from npm; node/page/lib.sh has their versions.
page-lib:
	node/page/lib.sh

ci:
	.ci/run
