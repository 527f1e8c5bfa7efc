package longrun

import (
	"testing"

	"weir/internal/record/brokermsg"
	"weir/internal/worker/callee"
	"weir/internal/worker/each"
	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
)

func TestTombstonesBypassPrograms(t *testing.T) {
	cfg := workerconfig.Config{Sh: `while read -r line; do echo "<$line>"; done`, Tombstones: true}
	records := workertest.Records("a", "", "")
	records[1].Header = map[string]string{brokermsg.HeaderValue: brokermsg.ValueNull}
	lineResults, eachResults := workertest.NewResults(3), workertest.NewResults(3)
	l, ctx := startLine(t, cfg)
	if err := l.handleWithTombstones(ctx, records, lineResults); err != nil {
		t.Fatal(err)
	}
	role, ctx := workertest.NewRole(t, cfg)
	p := each.NewRunner(role, cfg)
	for i, want := range []string{"<a>", "", "<>"} {
		if err := callee.WithTombstoneBypass(true, p.HandleOne)(ctx, records[i], eachResults.To(i)); err != nil {
			t.Fatal(err)
		}
		for _, b := range []*workertest.Results{lineResults, eachResults} {
			if outs := b.Emitters[i].Outs; len(outs) != 1 || string(outs[0].Body) != want {
				t.Errorf("record %d gives %q, want %q", i, outs, want)
			}
		}
	}
}
