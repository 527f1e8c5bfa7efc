package read

import (
	"slices"
	"strings"
	"testing"

	"weir/internal/connector"
	"weir/internal/connector/text"
	"weir/stream"
)

// A reader of the files a, b and c, with three lines each, is killed after some lines, and the later ones may be in flight. A script
// then changes the files. If the inspection vouches for all that have grown, the lines in flight must keep their order.
func TestAppendToInterruptedPass(t *testing.T) {
	const appendToAll = "echo a4 >>a; echo b4 >>b; echo c4 >>c"
	for _, c := range []struct {
		name             string
		acked, inFlight  int
		script, appended string
		want             string // the lines after the acked ones
	}{
		{"in the first file", 1, 8, appendToAll, "a b c", "a2 a3 b1 b2 b3 c1 c2 c3 a4 b4"},
		{"in a later file", 5, 2, appendToAll, "a b c", "b3 c1 c2 c3 a4 b4"},
		{"only a finished file", 5, 0, "echo a4 >>a", "a", "b3 c1 c2 c3 a4"},
		{"a finished file is rewritten", 5, 0, "seq 9 >a", "", ""},
		{"a file in flight is rewritten", 1, 8, "seq 9 >b", "", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir, cfg := t.TempDir(), text.Config{LedgerDir: t.TempDir()}
			runShell(t, dir, "for f in a b c; do seq -f $f%g 3 >$f; done")
			r := &fakeRunner{t: t, newTap: func() (stream.Tap, error) { return NewGlobTap([]string{dir + "/*"}, cfg) }}
			r.run(c.acked, true)
			acked := r.position
			r.run(c.inFlight, true)
			r.position = acked
			runShell(t, dir, c.script)

			tap, err := NewGlobTap([]string{dir + "/*"}, text.Config{})
			r.must(err)
			partitions, err := tap.Partitions(t.Context())
			r.must(err)
			query := connector.InputQuery{HistoryDirs: []string{cfg.LedgerDir}, RereadOnly: true,
				Progress: []connector.PartitionProgress{{Partition: partitions[0], Position: acked, Acked: true}}}
			changes := connector.TapCapabilitiesOf(tap).Migrator.(connector.InputInspector).InspectInput(t.Context(), query).Changes
			if got := strings.ReplaceAll(strings.Join(changes.Appended, " "), dir+"/", ""); got != c.appended {
				t.Fatalf("the inspection vouches for %q, want %q", got, c.appended)
			}
			if c.appended == "" {
				return
			}
			// No line follows those of the last file, so its new one may come in either generation.
			lines := r.run(-1, false)
			got := slices.DeleteFunc(slices.Clone(lines), func(line string) bool { return line == "c4" })
			if strings.Join(got, " ") != c.want || len(lines)-len(got) != strings.Count(c.script, "c4") || r.resets > 0 {
				t.Errorf("read %q with %d resets, want %q, and c4 if it was appended", lines, r.resets, c.want)
			}
		})
	}
}
