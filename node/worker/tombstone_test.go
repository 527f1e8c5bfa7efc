package worker

import (
	"testing"

	"weir/internal/brokermsg"
)

func TestTombstonesBypassPrograms(t *testing.T) {
	cfg := Config{Sh: `while read -r line; do echo "<$line>"; done`, Tombstones: true}
	records := batchOf("a", "", "")
	records[1].Header = map[string]string{brokermsg.HeaderValue: brokermsg.ValueNull}
	ofLine, ofEach := newFakeBatch(3), newFakeBatch(3)
	l, ctx := startLine(t, cfg)
	if err := l.handleValues(ctx, records, ofLine); err != nil {
		t.Fatal(err)
	}
	p, ctx := start(t, cfg)
	for i, want := range []string{"<a>", "", "<>"} {
		if err := bypassed(true, p.handle)(ctx, records[i], ofEach.To(i)); err != nil {
			t.Fatal(err)
		}
		for _, b := range []*fakeBatch{ofLine, ofEach} {
			if outs := b.emitters[i].outs; len(outs) != 1 || string(outs[0].Body) != want {
				t.Errorf("record %d gives %q, want %q", i, outs, want)
			}
		}
	}
}
