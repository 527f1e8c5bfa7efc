package receive

import (
	"errors"
	"testing"
	"time"

	"weir/stream/datapath"
	"weir/stream/internal/errclass"
)

func TestProcessesShareABlock(t *testing.T) {
	for mode, cfg := range map[string]InletConfig{
		"each":        {Capacity: 8, Procs: 8, Sharing: datapath.Sharing{Blocks: true}},
		"one attempt": {Capacity: 8, Procs: 8, Attempts: 1, Sharing: datapath.Sharing{Blocks: true}},
		"line":        {Capacity: 512, Procs: 8, HandlerLoops: 8, Sharing: datapath.Sharing{Lines: true}},
	} {
		t.Run(mode, func(t *testing.T) {
			c := stealScenario{cfg: cfg, lineTimes: []time.Duration{300}, lines: 40, block: 40, concurrent: true}
			c.run(t)
			if c.took < 1500*time.Millisecond || c.took > 1600*time.Millisecond || c.started.Load() != 40 {
				t.Errorf("five rounds of 0.3 s took %v, and began %d lines", c.took, c.started.Load())
			}
			c.cfg.Sharing = datapath.Sharing{}
			c.checkSameAsSingleNode(t)
		})
	}
}

func TestNodesShareABlockOfModeEach(t *testing.T) {
	cfg := InletConfig{Capacity: 2, Procs: 2, Sharing: datapath.Sharing{Blocks: true}}
	c := stealScenario{cfg: cfg, lineTimes: []time.Duration{300, 300, 300, 300}, lines: 40, block: 40, concurrent: true}
	c.run(t)
	if c.took > 2200*time.Millisecond || c.started.Load() != 40 {
		t.Errorf("five rounds of 0.3 s took %v, and began %d lines", c.took, c.started.Load())
	}
	c.cfg.Sharing = datapath.Sharing{}
	c.checkSameAsSingleNode(t)
}

func TestRetriedBlockIsShared(t *testing.T) {
	failed := false
	c := stealScenario{cfg: InletConfig{Capacity: 8, Procs: 8, Sharing: datapath.Sharing{Blocks: true}}, lineTimes: []time.Duration{300}, lines: 40, block: 40, concurrent: true}
	c.before = func(_ int, line string) error {
		if line != "line 20" || failed {
			return nil
		}
		failed = true
		return errors.New("not now")
	}
	c.run(t)
	if c.took > 4*time.Second {
		t.Errorf("two attempts took %v", c.took)
	}
}

func TestBlockFailsWithItsEarliestChunk(t *testing.T) {
	early, late := errors.New("line 2"), errors.New("line 5")
	block := &chunkedBatch{chunkReturned: make(chan struct{}, 1)}
	block.failChunk(&workChunk{firstLine: 4}, late)
	block.failChunk(&workChunk{firstLine: 1}, early)
	block.failChunk(&workChunk{firstLine: 3}, late)
	if block.err != early {
		t.Errorf("the block has failed with %v, want %v", block.err, early)
	}
	halted := &chunkedBatch{chunkReturned: make(chan struct{}, 1)}
	halted.fail(errclass.ErrHalted)
	halted.failChunk(&workChunk{}, early)
	if halted.err != errclass.ErrHalted {
		t.Errorf("a halted block has failed with %v", halted.err)
	}
}
