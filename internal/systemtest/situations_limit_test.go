package systemtest

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"time"

	"weir/internal/connector"
	"weir/internal/failure/exitcode"
)

// runWithLimits sometimes adds runs with --limit to a fault scenario of TestSituations, and kills some of them. It has
// its own random source, so the rest of the scenario does not depend on it. The model can ignore these runs, since the
// run that finishes the job must give the same result with or without them.
func (s *faultScenario) runWithLimits() {
	rng := rand.New(rand.NewPCG(s.seed, uint64(100+s.runAndCheckRSS)))
	hasVolatileState := slices.ContainsFunc(s.job, func(op modelOp) bool { return op.name == numberOp.name }) // That program's state is lost when its run ends.
	if s.runMode != "run" || !s.dataDir || !s.tap.Resumes || s.tap.Endless || hasVolatileState || rng.IntN(2) == 0 {
		return
	}
	deduplicated := s.tap.StableIDs && s.sink.Repeats >= connector.DuplicatesOnOtherNode
	for range 1 + rng.IntN(2) {
		p := s.startRun(s.lines, fmt.Sprint("--limit ", 1+rng.IntN(minRoundLines)))
		if deduplicated && rng.IntN(3) == 0 {
			time.Sleep(time.Duration(rng.IntN(300)) * time.Millisecond) // Any moment must work.
			s.logStep("sleep %.3f", time.Since(p.startedAt).Seconds())
			s.signal(p, syscall.SIGKILL)
		}
		codes := []int{exitcode.OK, exitKilled}
		if strings.Contains(s.waitForRun(p), "weir: --limit") { // Blocks in flight cannot be split, and some roles cannot pause.
			codes = append(codes, exitcode.Config)
		}
		s.expectExit(p, codes...)
	}
}
