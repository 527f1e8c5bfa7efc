package read

import (
	"slices"
	"strings"
	"testing"

	"weir/internal/connector"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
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
		{"a new day with the same banner", "catalog of *.log", "seq 50 >a.log | mv a.log a.log.1; (echo 1; seq 51 150) >a.log", earlier, ""},
		{"a new day with few distinct lines", "catalog of *.log", `printf 'a\na\nb\nb\n' >a.log | cp a.log a.log.1; printf 'b\nb\na\na\n' >a.log`, earlier, ""},
		{"exported again with a new field", "catalog", "seq 50 >a.log | seq -f %g,x 50 >a.log", earlier, "a.log"},
		{"exported again beside an older rotation", "catalog of *.log", "seq 50 >a.log; seq 2 99 >a.log.1 | seq -f %g,x 50 >a.log", earlier, "a.log"},
		{"corrected after a backup", "catalog of *.log", "seq 50 >a.log | cp a.log a.log.1; (echo x; seq 2 50) >a.log", "", "a.log"},
		{"corrected", "catalog", "seq 50 >a.log | (seq 29; echo x; seq 31 50) >a.log", "", "a.log"},
		{"corrected and read again", "catalog", "seq 50 >a.log | (echo x; seq 2 50) >a.log | :", "", ""},
		{"only the same start", "catalog", "seq 50 >a.log | (seq 12; seq 100 150) >a.log", earlier, "a.log"},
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
			role, query := &fakeRole{t: t, dir: t.TempDir()}, connector.InputQuery{HistoryDirs: []string{t.TempDir()}}
			spec := strings.NewReplacer("catalog of", "glob", "catalog", "glob *.log*").Replace(c.tap)
			for i, script := range strings.Split(c.scripts, " | ") {
				if i > 0 && strings.HasPrefix(c.tap, "catalog") {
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
			format := func(names []string) string {
				return strings.ReplaceAll(strings.Join(slices.Compact(names), ", "), role.dir+"/", "")
			}
			if format(got.Missing) != c.missing || format(got.Reread) != c.reread || !got.Verified {
				t.Errorf("got %+v, want %q missing and %q reread", got, c.missing, c.reread)
			}
		})
	}
}
