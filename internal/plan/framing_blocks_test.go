package plan

import "testing"

func TestBlockSizeFitsMemory(t *testing.T) {
	const program = "{sh: cat, procs: 512}"
	for _, tc := range []struct {
		work, sink, more       string
		memory                 int64
		workers, maxBlockBytes int
	}{
		{program, "{sink: discard}", "", 1 << 40, 512, 4 << 20},
		{program, "{sink: discard}", "", 4 * 513 << 20, 512, 992 << 10},
		{program, "{sink: discard}", "", 64 << 20, 512, 31682}, // too small for new large blocks, but those of an earlier run remain valid
		{program, "{sink: discard}", "", 0, 0, 0},
		{program, "{sink: discard, order: source}", "", 1 << 40, 512, 0},
		{program, "{sink: discard}", "edges: {in -> w: {by: key, key: line}}", 1 << 40, 512, 0},
		{"{sh: cat, procs: 512, mode: line}", "{sink: discard}", "", 1 << 40, 512, 0},
		{"{sh: cat, rate: 5/s}", "{sink: discard}", "", 1 << 40, 0, 4 << 20},
	} {
		f := mustParse(t, "pipeline: p\ngraph: in -> w -> out\n"+tc.more+"\nroles:\n  in: {tap: stdin, records: block}\n  w: "+tc.work+"\n  out: "+tc.sink)
		p := New(f, RunMode{Machine: twoCores, Memory: tc.memory})
		workers, maxBlockBytes := p.blockSizing("in")
		if programLimit := p.ProgramConfig("w").BlockMax; workers != tc.workers || maxBlockBytes != tc.maxBlockBytes || programLimit < maxBlockBytes || maxBlockBytes == 0 && programLimit > 0 {
			t.Errorf("%+v: %d workers, blocks of %d, and the program takes %d", tc, workers, maxBlockBytes, programLimit)
		}
	}
}
