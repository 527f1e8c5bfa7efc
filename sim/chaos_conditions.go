package sim

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"weir/internal/base/draw"
)

// This file generates the parts of a random scenario that test weir without a fault: steady slowness, and a calm period.

const (
	// slownessOdds selects slow disks or long paths, up to the limits below.
	slownessOdds       = 4
	maxChaosSyncMS     = 500
	maxChaosOneWayMS   = 550 // With the usual jitter, a round trip then takes up to 1,200 ms.
	minChaosSlownessMS = 50

	// calmOdds selects a calm period after the faults. At LevelHigh some fault is otherwise active nearly all the time,
	// which excuses resends, ignored pauses and incomplete replays.
	calmOdds = 5
	// calmStepAt is when an administrator acts, more than 10 s after most faults have ended.
	calmStepAt = chaosLength + 21*time.Second
	calmLength = calmStepAt + 14*time.Second
	// joinLength replaces calmLength after an "add" step, which is checked only for longer than the settle time.
	joinLength = calmStepAt + 35*time.Second
)

// generateSlowness returns a standing condition: slow disks or long paths, for all nodes or for one voter. Some
// clusters must form under it.
func generateSlowness(seed uint64, hasDisks bool, length time.Duration) string {
	r := rand.New(rand.NewPCG(seed, draw.Hash("slowness")))
	if r.IntN(slownessOdds) > 0 {
		return ""
	}
	at, nodes := randomFaultTime(r, length), randomChoice(r, "all", "all", "random voter")
	if nodes == "all" && r.IntN(2) == 0 {
		at = 0
	}
	if hasDisks && r.IntN(2) == 0 {
		return fmt.Sprintf("at %v lag %s %v\n", at, nodes, randomMillis(r, minChaosSlownessMS, maxChaosSyncMS))
	}
	return fmt.Sprintf("at %v delay %v on %s\n", at, randomMillis(r, minChaosSlownessMS, maxChaosOneWayMS), nodes)
}

// addCalmPeriod extends some scenarios beyond their faults, with one step that is checked only in a calm cluster.
func addCalmPeriod(seed uint64, text string) string {
	r := rand.New(rand.NewPCG(seed, draw.Hash("calm")))
	if r.IntN(calmOdds) > 0 {
		return text
	}
	step := randomChoice(r, "pause for 13s", "pause worker for 13s", "pause sink for 13s", "add 1 work")
	if strings.Contains(text, " "+verbReplay+"\n") { // The scenario's graph and faults allow replays.
		step = verbReplay
	}
	length := calmLength
	if strings.HasPrefix(step, verbAdd) {
		length = joinLength
	}
	text = strings.Replace(text, fmt.Sprintf("length %v\n", chaosLength), fmt.Sprintf("length %v\n", length), 1)
	return text + fmt.Sprintf("at %v %s\n", calmStepAt, step)
}
