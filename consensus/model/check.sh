#!/usr/bin/env bash
# Checks raft.pml with Spin: the model must hold in exhaustive searches, and each variant with a changed rule must fail.
# Needs spin and gcc, and 2 GB of memory. After a failure, the printed directory holds the counterexample, if there is one.
set -eu
model=$(cd "$(dirname "$0")" && pwd)/raft.pml
for program in spin gcc; do
  command -v $program >/dev/null || { echo "the model check needs $program: install the Debian package of that name" >&2; exit 1; }
done
scratch=$(mktemp -d)
cd "$scratch"
cp "$model" .

# search OPTIMIZATION MACRO... writes the verifier's report to the file "report".
# Partial order reduction is off, because every step of the model touches global variables.
search() {
  macros=("${@:2}")
  spin "${macros[@]/#/-D}" -a raft.pml
  gcc "$1" -w -DSAFETY -DNOREDUCE -DMEMLIM=3000 -o pan pan.c
  ./pan -n -b -w24 >report || true # -b makes it an error to reach the depth limit. The callers read the report.
}

fail() {
  cat report
  echo "FAIL: ${macros[*]}: $1"
  [ ! -e raft.pml.trail ] || echo "To see the steps: cd $scratch && spin ${macros[*]/#/-D} -t -p -g raft.pml"
  exit 1
}

# holds MACRO...
holds() {
  search -O2 "$@"
  grep -q 'errors: 0$' report || fail "a property does not hold"
  ! grep -qE 'Search not completed|MEMLIM|out of memory|too small' report || fail "the search is not exhaustive"
  echo "ok: $*: all properties hold in $(awk '/states, stored/ { print $1 }' report) states"
}

# violates PROPERTY MACRO...
violates() {
  search -O1 "${@:2}"
  grep -q "assertion violated $1 " report || fail "expected a counterexample to $1"
  echo "ok: ${*:2}: a counterexample to $1"
  rm raft.pml.trail
}

violates majorityCanElect CHECK_MEMBERSHIP SERVERS=3 TERMS=1 CHANGES=1
violates majorityCanElect STORE_REMOVAL SERVERS=4 TERMS=1 CHANGES=1
violates oneLeaderPerTerm COUNT_ANY_VOTE SERVERS=4 TERMS=2 CHANGES=0
violates committedEntriesKept PROBATION_IF_EVEN ENTRIES_ONLY SERVERS=3 TERMS=2 CHANGES=1 COMMANDS=1
violates committedEntriesKept FORGET_FALSE_ACK ENTRIES_ONLY SERVERS=3 TERMS=2 CHANGES=2 COMMANDS=1
violates committedEntriesKept OVERLAP_CHANGES ENTRIES_ONLY SERVERS=3 TERMS=2 CHANGES=2
violates committedEntriesKept CHANGE_BEFORE_COMMIT ENTRIES_ONLY SERVERS=4 MIN_VOTERS=4 TERMS=3 CHANGES=2
violates oneLeaderPerTerm FAST_PATH LATE_VOTES SERVERS=3 TERMS=3 CHANGES=0
violates committedEntriesKept TORN_VOTE LATE_VOTES ENTRIES_ONLY SERVERS=3 MIN_VOTERS=3 TERMS=4 CHANGES=0
holds LATE_VOTES SERVERS=3 TERMS=4 CHANGES=1 COMMANDS=0
holds SERVERS=3 TERMS=3 CHANGES=2 COMMANDS=1
holds SERVERS=4 TERMS=2 CHANGES=2 COMMANDS=1
holds SERVERS=4 TERMS=3 CHANGES=2 COMMANDS=0
rm -r "$scratch"
