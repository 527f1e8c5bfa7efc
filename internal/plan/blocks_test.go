package plan

import "testing"

func TestBlocksFitTheMemory(t *testing.T) {
	const program = "{sh: cat, procs: 512}"
	for _, tc := range []struct {
		work, sink, more  string
		memory            int64
		workers, blockMax int
	}{
		{program, "{sink: discard}", "", 1 << 40, 512, 4 << 20},
		{program, "{sink: discard}", "", 4 * 513 << 20, 512, 992 << 10},
		{program, "{sink: discard}", "", 64 << 20, 512, 31682}, // it plans no large blocks, and goes on with those of an earlier start
		{program, "{sink: discard}", "", 0, 0, 0},
		{program, "{sink: discard, order: source}", "", 1 << 40, 512, 0},
		{program, "{sink: discard}", "edges: {in -> w: {by: key, key: line}}", 1 << 40, 512, 0},
		{"{sh: cat, procs: 512, mode: line}", "{sink: discard}", "", 1 << 40, 512, 0},
		{"{sh: cat, rate: 5/s}", "{sink: discard}", "", 1 << 40, 0, 4 << 20},
	} {
		f := parse(t, "pipeline: p\ngraph: in -> w -> out\n"+tc.more+"\nroles:\n  in: {tap: stdin, records: block}\n  w: "+tc.work+"\n  out: "+tc.sink)
		p := New(f, RunMode{Machine: twoCores, Memory: tc.memory})
		workers, blockMax := p.blocks("in")
		if takes := p.ProgramConfig("w").BlockMax; workers != tc.workers || blockMax != tc.blockMax || takes < blockMax || blockMax == 0 && takes > 0 {
			t.Errorf("%+v: %d workers, blocks of %d, and the program takes %d", tc, workers, blockMax, takes)
		}
	}
}
