package read

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"

	"weir/internal/connector"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/internal/tier"
)

// Each script changes the files. The tap reads them after all scripts but the last, and then inspects them.
func TestInspectInput(t *testing.T) {
	const earlier = "the earlier content of a.log"
	for _, c := range []struct{ name, tap, scripts, missing, reread string }{
		{"unchanged", "catalog", "seq 50 >a.log | :", "", ""},
		{"appended, renamed and copied", "catalog", "seq 5 >a.log; seq 9 >b.log | seq 6 7 >>a.log; mv a.log c.log; cp b.log d.log; rm b.log", "", ""},
		{"archived two runs ago", "catalog", "seq 5 >a.log | mv a.log done; echo b >b.log | echo c >c.log | :", "a.log", ""},
		{"one of two identical files archived", "catalog", "seq 5 >a.log; seq 5 >b.log | rm a.log", "a.log", ""},
		{"restored", "catalog", "seq 5 >a.log | mv a.log done; echo b >b.log | cp done a.log", "", ""},
		{"rotated within the pattern", "catalog", "seq 5 >a.log | gzip <a.log >a.log.1.gz; seq 6 9 >a.log", "", ""},
		{"rotated over the oldest log", "catalog", "seq 5 >a.log.1; seq 6 9 >a.log | mv a.log a.log.1; seq 10 19 >a.log", earlier + ".1", ""},
		{"copied over the oldest log", "catalog", "seq 5 >a.log.1; seq 6 9 >a.log | cp a.log a.log.1; seq 10 19 >a.log", earlier + ".1", ""},
		{"replaced beside a copy", "catalog", "seq 50 >a.log | cp a.log b.log; seq 0 50 >a.log", "", "a.log"},
		{"a new day", "catalog of *.log", "seq 50 >a.log | mv a.log a.log.1; seq 51 150 >a.log", earlier, ""},
		{"exported again with a new field", "catalog", "seq 50 >a.log | seq -f %g,x 50 >a.log", earlier, "a.log"},
		{"exported again beside an older rotation", "catalog of *.log", "seq 50 >a.log; seq 2 99 >a.log.1 | seq -f %g,x 50 >a.log", earlier, "a.log"},
		{"corrected after a backup", "catalog of *.log", "seq 50 >a.log | cp a.log a.log.1; (echo x; seq 2 50) >a.log", "", "a.log"},
		{"corrected", "catalog", "seq 50 >a.log | (seq 29; echo x; seq 31 50) >a.log", "", "a.log"},
		{"corrected and read again", "catalog", "seq 50 >a.log | (echo x; seq 2 50) >a.log | :", earlier, ""},
		{"only the same start", "catalog", "seq 50 >a.log | (seq 12; seq 100 150) >a.log", "", "a.log"},
		{"shorter", "catalog", "seq 30 >a.log | seq 31 50 >>a.log | seq 40 >a.log", earlier, "a.log"},
		{"overlapping export", "catalog", "seq 50 >a.log | seq 49 150 >a.log", earlier, "a.log"},
		{"without a catalog", "glob *.log", "seq 5 >a.log | rm a.log; echo b >b.log | :", "1 of the files that matched *.log", ""},
		{"ranges that have grown", "ranges a.log", "seq 9 >a.log | echo 10 >>a.log", "", ""},
		{"ranges that were replaced", "ranges a.log", "seq 9 >a.log | seq 20 29 >a.log", earlier, "a.log"},
		{"followed", "tail a.log", "seq 5 >a.log | seq 6 9 >>a.log", "", ""},
		{"followed and rotated", "tail a.log", "seq 5 >a.log | mv a.log a.log.1; seq 6 9 >a.log | :", earlier, ""},
		{"followed and overwritten", "tail a.log", "seq 5 >a.log | seq 10 19 >a.log | :", earlier, ""},
		{"followed and deleted", "tail a.log", "seq 5 >a.log | rm a.log; seq 10 19 >a.log | :", earlier, ""},
		{"followed glob, overwritten", "tails *.log", "seq 5 >a.log | seq 10 19 >a.log | :", earlier, ""},
		{"followed glob", "tails *.log", "seq 5 >a.log; echo b >b.log | rm b.log | :", "1 of the files that matched *.log", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			got, format := inspectAfter(t, c.tap, c.scripts, connector.InputQuery{})
			if format(got.Missing) != c.missing || format(got.Reread) != c.reread || !got.Verified {
				t.Errorf("got %+v, want %q missing and %q reread", got, c.missing, c.reread)
			}
		})
	}
}

// inspectAfter runs scripts as TestInspectInput describes. format joins the names in a list of the result.
func inspectAfter(t *testing.T, tap, scripts string, query connector.InputQuery) (_ connector.Inspection, format func([]string) string) {
	role := &fakeRole{t: t, dir: t.TempDir()}
	query.HistoryDirs = []string{t.TempDir()}
	spec := strings.NewReplacer("catalog of", "glob", "catalog", "glob *.log*").Replace(tap)
	for i, script := range strings.Split(scripts, " | ") {
		if i > 0 && strings.HasPrefix(tap, "catalog") {
			role.run(taptest.Must(NewGlobTap([]string{role.dir + "/" + strings.TrimPrefix(spec, "glob ")}, text.Config{LedgerDir: query.HistoryDirs[0]})))
		} else if i > 0 {
			role.run(role.newTap(spec))
		}
		runShell(t, role.dir, script)
	}
	for _, claim := range role.claims {
		query.Progress = append(query.Progress, claim.PartitionProgress)
	}
	got := connector.TapCapabilitiesOf(role.newTap(spec)).Migrator.(connector.InputInspector).InspectInput(t.Context(), query)
	return got, func(names []string) string {
		return strings.ReplaceAll(strings.Join(slices.Compact(names), ", "), role.dir+"/", "")
	}
}

func TestClassificationOfChangedFiles(t *testing.T) {
	const corrected, uncertain = "changed a", "changed a; uncertain a"
	named, unnamed := []connector.DeadLine{{File: "a", Text: []byte("25")}}, []connector.DeadLine{{Text: []byte("25\n")}}
	for _, c := range []struct {
		name, scripts string
		dead          []connector.DeadLine
		want          string
	}{
		{"appended", "seq 50 >a | echo 51 >>a", nil, ""},
		{"one of the first lines is left", "seq 50 >a | (seq 101 149; echo 5) >a", nil, corrected},
		{"the period has moved", "seq 50 >a | seq 6 55 >a", nil, uncertain},
		{"only the header is left", "(echo h; seq 50) >a.csv | (echo h; seq 6 55) >a.csv", nil, "changed a.csv; uncertain a.csv"},
		{"only a blank line is left", "(echo; seq 50) >a | (echo; seq 51 100) >a", nil, uncertain},
		{"a line removed", "seq 50 >a | (seq 24; seq 26 50) >a", nil, uncertain},
		{"an appended line removed", "seq 50 >a | echo 51 >>a | (seq 24; seq 26 51) >a", nil, uncertain},
		{"a line removed, without a final newline", "(seq 49; printf 50) >a | seq 49 >a", nil, uncertain},
		{"blank lines removed", `(seq 25; printf '\n \r\n\n'; seq 26 50) >a | seq 50 >a`, nil, corrected},
		{"a dead line removed", "seq 50 >a | (seq 24; seq 26 50) >a", named, corrected},
		{"a dead line of some file removed", "seq 50 >a | (seq 24; seq 26 50) >a", unnamed, corrected},
		{"another line removed than the dead one", "seq 50 >a | seq 49 >a", unnamed, uncertain},
		{"a dead line of another file", "seq 50 >b | (seq 24; seq 26 50) >b", named, "changed b; uncertain b"},
		{"the only line was dead", "echo 25 >a | echo 1 >a", unnamed, corrected},
		{"deleted", "seq 25 26 >a; echo b >b | rm a", named, "deleted a"},
		{"deleted without results", `echo 25 >a; echo >b; echo h >c.csv; echo d >d | rm a b c.csv`, named, ""},
		{"read twice", "seq 50 >a | (echo x; seq 2 50) >a | :", nil, "versioned a"},
		{"read twice and changed", "seq 5 >a | seq 6 9 >a | seq 6 8 >a", nil, uncertain + "; versioned a"},
		{"returned with other lines", "seq 5 >a; echo b >b | rm a; echo c >c | seq 6 9 >a", nil, uncertain},
		{"the oldest rotation has expired", "seq 5 >a.1; seq 6 9 >a | mv a a.1; seq 10 19 >a | :", nil, "deleted the earlier content of a.1"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			result, format := inspectAfter(t, "catalog of *", c.scripts, connector.InputQuery{DeadLines: func() []connector.DeadLine { return c.dead }})
			lists := []string{"changed " + format(result.Changes.Changed), "uncertain " + format(result.Changes.Uncertain),
				"versioned " + format(result.Changes.Versioned), "deleted " + format(result.Changes.Deleted)}
			lists = slices.DeleteFunc(lists, func(list string) bool { return strings.HasSuffix(list, " ") })
			if got := strings.Join(lists, "; "); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

// The allocated bytes stand for the work, because time depends on the machine's load.
func TestMovedFilesTakeLinearWork(t *testing.T) {
	tier.Slow(t)
	bytesPerFile := func(n int) uint64 {
		role := &fakeRole{t: t, dir: t.TempDir()}
		write := func(dir string) {
			for i := range n {
				taptest.WriteFile(t, role.dir, fmt.Sprintf("%s/%d", dir, i), fmt.Sprintln(i))
			}
		}
		write("old")
		role.run(role.newTap("glob old/*"))
		write("new")
		runShell(t, role.dir, "rm -r old")
		inspector := connector.TapCapabilitiesOf(role.newTap("glob new/*")).Migrator.(connector.InputInspector)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		got := inspector.InspectInput(t.Context(), connector.InputQuery{Progress: []connector.PartitionProgress{role.claims[0].PartitionProgress}})
		runtime.ReadMemStats(&after)
		if len(got.Missing) > 0 || got.HasNewInput || !got.Verified {
			t.Errorf("of %d moved files, %d are missing, and the tap has new input: %t", n, len(got.Missing), got.HasNewInput)
		}
		return (after.TotalAlloc - before.TotalAlloc) / uint64(n)
	}
	if few, many := bytesPerFile(100), bytesPerFile(1000); many > few*3/2 {
		t.Errorf("each of 1000 files takes %d bytes, want about the %d that each of 100 takes", many, few)
	}
}
