package sim

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"weir/sim/draw"
)

// This file is pure.

// One of so many seeds that can have them has these steps.
const (
	chaosReruns   = 4
	chaosRecovers = 3
	chaosReplays  = 2
)

// chaosEarly is when the input of a first run ends, so that the second one begins about when the faults do.
const chaosEarly = 3 * time.Second

// drawOperator returns the steps of a seed that are about data dirs: second runs, a recovery, replays, and full disks of a whole role.
// They have random numbers of their own, so the other steps of a seed do not depend on them.
func drawOperator(seed uint64, c clusterDraw, pauses bool) string {
	if !c.disks {
		return ""
	}
	r, b := rand.New(rand.NewPCG(seed, draw.Hash("operator"))), new(strings.Builder)
	before := func(end time.Duration) time.Duration {
		return millis(r, int(chaosStart/time.Millisecond), int((end-chaosQuiet)/time.Millisecond))
	}
	if r.IntN(chaosReruns) == 0 {
		fmt.Fprintf(b, "at %v rerun\nat %v rerun\n", chaosEarly, before(chaosLength))
	}
	// A log that goes back may lose the end of a pause, or a change of the graph. An operator would ask again.
	if r.IntN(chaosRecovers) == 0 && !pauses && !strings.Contains(c.graph, verbOmit) {
		behind := millis(r, 0, 8000)
		lasts := behind + millis(r, 8000, 12000)
		fmt.Fprintf(b, "at %v recover random voter behind %v for %v\n", before(chaosLength-lasts), behind, lasts)
	}
	if r.IntN(chaosReplays) == 0 && c.graph == "" {
		fmt.Fprintf(b, "at %v replay\nat %v replay\n", before(chaosLength), before(chaosLength))
	}
	for i := 0; c.whole && i < 4; i++ {
		fmt.Fprintf(b, "at %v full %ssort for %v\n", before(chaosLength), []string{"", "random "}[r.IntN(2)], millis(r, 100, 4000))
	}
	return b.String()
}
