package compat

import (
	"cmp"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"weir/internal/failure/exitcode"
	"weir/internal/servertest"
	"weir/internal/tier"
)

// A month has monthNights nights, and the previous release runs the first previousNights of them.
const (
	monthNights    = 30
	previousNights = 4
)

// monthPipeline takes the settings of its tap and the name of its output. Each number of the input is a row of the output.
const monthPipeline = `pipeline: p
graph: in -> work -> out
roles:
  in:   {tap: {%s}}
  work: {jq: 'FILTER'}
  out:  {sink: {file: 'out/%s.txt'}}
`

// monthPrelude defines the commands of a nightlyUse's scripts. "rows FIRST LAST" prints the numbers of those nights, and "run" is
// the user's command, for the jq program in the file "filter".
const monthPrelude = `set -e
rows() { for n in $(seq $1 $2); do seq ${n}01 ${n}05; done; }
sql() { psql -qAt "$URL" -c "$1"; }
run() { sed "s/FILTER/$(cat filter)/" template.yaml >p.yaml; "$WEIR" run p.yaml --data-dir d "$@"; }
`

// A nightlyUse is a way to use a data directory that the manual shows. Its scripts find the number of the night in $N.
type nightlyUse struct {
	tap, output string
	// prepare changes the input, and work runs weir. The default of work is "run".
	prepare, work string
	// want prints the rows that the output must then have. The default is "rows 1 $N".
	want string
	// advice is a part of the only rejection that the month has, if any. The user then replaces tap or work.
	advice, tapAfter, workAfter string
}

const (
	expiringFiles = `rows $N $N >in/$N.log; rm -f in/$((N - 3)).log`
	rotatedLog    = `for n in 2 1; do [ ! -e in/log.$n ] || mv in/log.$n in/log.$((n + 1)); done
		[ ! -e in/log ] || mv in/log in/log.1; rows $N $N >in/log`
	newTableRows = `sql "CREATE TABLE IF NOT EXISTS orders (id int PRIMARY KEY); INSERT INTO orders SELECT generate_series(${N}01, ${N}05)"`
	newExport    = `rows $N $N >in/export`
	// trialsThenAll tries two versions of a filter on three lines, and then gives the second one all input.
	trialsThenAll = `for add in 1000 $N; do echo ". + $add" >filter; run --limit 3 --update; done; run`
)

var nightlyUses = map[string]nightlyUse{
	"logs that expire": {tap: "glob: 'in/*'", prepare: expiringFiles, advice: "deleted: keep", tapAfter: "glob: 'in/*', deleted: keep"},
	"logs that rotate": {tap: "glob: 'in/*'", prepare: rotatedLog, advice: "deleted: keep", tapAfter: "glob: 'in/*', deleted: keep"},
	"a followed log":   {tap: "file: in/log, follow: true, until: end", prepare: rotatedLog},
	"an output for each day": {tap: "glob: 'in/*'", output: "{input}", prepare: expiringFiles,
		advice: "deleted: keep", tapAfter: "glob: 'in/*', deleted: keep"},
	"an export of new rows": {tap: "file: in/export", prepare: newExport,
		advice: "changed: add", tapAfter: "file: in/export, changed: add"},
	"an export of all rows": {tap: "file: in/export", prepare: newExport, want: "rows $N $N",
		advice: "changed: replace", tapAfter: "file: in/export, changed: replace"},
	"an export with --resume": {tap: "file: in/export", prepare: newExport, advice: "changed: add", workAfter: "run --resume"},
	"a table that grows": {tap: "postgres: {url: '${URL}', table: orders}", prepare: `echo .id >filter;` + newTableRows,
		advice: "set cursor: [KEY]", tapAfter: "postgres: {url: '${URL}', table: orders, cursor: [id]}"},
	"trials": {tap: "file: in/rows", prepare: `rows 1 2 >in/rows`, want: `rows 1 2 | while read n; do echo $((n + N)); done`,
		work: trialsThenAll},
	"fixing and replaying": {tap: "glob: 'in/*'", prepare: `rows $N $N >in/$N.log`,
		// The filter fails for the last row of each night, until it is fixed for that night.
		work: `accept() { echo "if . % 100 == 5 and . > ${1}05 then error else . end" >filter; }
			accept $((N - 1)); run || [ $? = 65 ]; accept $N; run --replay-dead`},
}

// TestMonthOfEachUse continues the data directory of the previous release for a month. Each use may need one change, once.
func TestMonthOfEachUse(t *testing.T) {
	tier.In(t, tier.Soak)
	tier.Need(t, "psql")
	previous, url := releaseBinary(t, previousRelease), servertest.Postgres(t).URL()
	for name, use := range nightlyUses {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSandbox(t)
			s.run("mkdir", "in", "out")
			s.write("filter", ".")
			use.writePipeline(s)
			for night := 1; night <= monthNights; night++ {
				program := currentBinary
				if night <= previousNights {
					program = previous
				}
				s.env = []string{fmt.Sprint("N=", night), "WEIR=" + program, "URL=" + url}
				use.runNight(s, night)
			}
			if use.advice != "" {
				t.Errorf("no night was rejected with %q", use.advice)
			}
		})
	}
}

func (u *nightlyUse) writePipeline(s *sandbox) {
	s.write("template.yaml", fmt.Sprintf(monthPipeline, u.tap, cmp.Or(u.output, "all")))
}

func (u *nightlyUse) runNight(s *sandbox, night int) {
	rowsOf := func(script string) []string {
		return slices.Sorted(strings.Lines(s.run("sh", "-c", monthPrelude+script)))
	}
	const printOutput = "find out -type f ! -path '*/.*' -exec cat {} +"
	s.run("sh", "-c", monthPrelude+u.prepare)
	before := rowsOf(printOutput)
	log, err := s.command("sh", "-c", monthPrelude+cmp.Or(u.work, "run")).CombinedOutput()
	exit, hasExited := errors.AsType[*exec.ExitError](err)
	if hasExited && exit.ExitCode() == exitcode.Config && u.advice != "" && strings.Contains(string(log), u.advice) {
		if after := rowsOf(printOutput); !slices.Equal(before, after) {
			s.t.Fatalf("night %d: the rejected run has changed the output from %q to %q", night, before, after)
		}
		u.advice, u.tap, u.work = "", cmp.Or(u.tapAfter, u.tap), cmp.Or(u.workAfter, u.work)
		u.writePipeline(s)
		log, err = s.command("sh", "-c", monthPrelude+cmp.Or(u.work, "run")).CombinedOutput()
	}
	if err != nil {
		s.t.Fatalf("night %d: %v\n%s", night, err, log)
	}
	if got, want := rowsOf(printOutput), rowsOf(cmp.Or(u.want, "rows 1 $N")); !slices.Equal(got, want) {
		s.t.Fatalf("night %d: got the rows %q, want %q\n%s", night, got, want, log)
	}
}
