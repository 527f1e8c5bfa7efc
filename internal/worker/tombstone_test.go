package worker

import (
	"testing"

	"weir/internal/record/brokermsg"
	"weir/internal/worker/workerconfig"
)

func TestTombstonesBypassPrograms(t *testing.T) {
	cfg := workerconfig.Config{Sh: `while read -r line; do echo "<$line>"; done`, Tombstones: true}
	records := Records("a", "", "")
	records[1].Header = map[string]string{brokermsg.HeaderValue: brokermsg.ValueNull}
	lineResults, eachResults := NewResults(3), NewResults(3)
	l, ctx := startLine(t, cfg)
	if err := l.handleWithTombstones(ctx, records, lineResults); err != nil {
		t.Fatal(err)
	}
	p, ctx := newTestProgram(t, cfg)
	for i, want := range []string{"<a>", "", "<>"} {
		if err := withTombstoneBypass(true, p.HandleOne)(ctx, records[i], eachResults.To(i)); err != nil {
			t.Fatal(err)
		}
		for _, b := range []*Results{lineResults, eachResults} {
			if outs := b.Emitters[i].Outs; len(outs) != 1 || string(outs[0].Body) != want {
				t.Errorf("record %d gives %q, want %q", i, outs, want)
			}
		}
	}
}
