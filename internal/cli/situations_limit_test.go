package cli

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"time"

	"weir/internal/connector"
	"weir/internal/exitcode"
)

// takePortions may play runs with --limit, of which some are killed. They have dice of their own, so the rest of a situation does not
// depend on them. The model need not know of them, since the run that finishes the job must give the same result.
func (s *situation) takePortions() {
	dice := rand.New(rand.NewPCG(s.seed, uint64(100+s.runs)))
	forgets := slices.ContainsFunc(s.job, func(op operation) bool { return op.name == numbering.name }) // Its memory ends with its run.
	if s.way != "run" || !s.dataDir || !s.tap.Resumes || s.tap.Endless || forgets || dice.IntN(2) == 0 {
		return
	}
	recognized := s.tap.StableIDs && s.sink.Repeats >= connector.DuplicatesOnOtherNode
	for range 1 + dice.IntN(2) {
		p := s.start(s.lines, fmt.Sprint("--limit ", 1+dice.IntN(linesMin)))
		if recognized && dice.IntN(3) == 0 {
			time.Sleep(time.Duration(dice.IntN(300)) * time.Millisecond) // Any moment will do.
			s.note("sleep %.3f", time.Since(p.began).Seconds())
			s.signal(p, syscall.SIGKILL)
		}
		codes := []int{exitcode.OK, exitKilled}
		if strings.Contains(s.wait(p), "weir: --limit") { // Blocks in flight cannot be cut, and some roles cannot pause.
			codes = append(codes, exitcode.Config)
		}
		s.expect(p, codes...)
	}
}
