# Runs the gate, .ci/run. This workflow passes actionlint, but has not run on GitHub.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  gate:
    runs-on: ubuntu-latest
    # .ci/run installs Debian's packages, which it does only as root. The image has the Go version of go.mod.
    container:
      image: golang:1.27-bookworm
      options: --init # Tests kill process trees, whose orphans need a parent that reaps them.
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # The API check reads each release from the history.
      - name: Install the tools of the next steps
        run: |
          apt-get update
          apt-get install -y --no-install-recommends bzip2 zstd
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2 # .ci/run installs MinIO, DuckDB and uv with it.
        with:
          init-shell: none
      - uses: actions/cache@v4
        with:
          path: |
            /go/pkg/mod
            ~/.cache/go-build
          key: go-${{ github.sha }}
          restore-keys: go-
      - run: .ci/run
