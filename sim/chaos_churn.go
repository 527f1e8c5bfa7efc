package sim

import (
	"fmt"
	"math/rand/v2"
	"time"

	"weir/sim/draw"
)

// This file is pure. It draws what a cluster meets in a year: machines that vanish or are reinstalled, sick disks under state, and
// recoveries. Each kind has random numbers of its own, so the other steps of a seed do not depend on it.

// chaosChurn: each kind is in one of so many seeds that can have it.
const chaosChurn = 3

// dice returns the random numbers for a kind of steps, and whether the seed has them.
func dice(seed uint64, kind string) (r *rand.Rand, drawn bool) {
	r = rand.New(rand.NewPCG(seed, draw.Hash(kind)))
	return r, r.IntN(chaosChurn) == 0
}

// between draws the time of a fault that must begin before end.
func between(r *rand.Rand, end time.Duration) time.Duration {
	return millis(r, int(chaosStart.Milliseconds()), int((end - chaosQuiet).Milliseconds()))
}

// drawEphemeral makes some nodes ephemeral, and replaces one of them.
func drawEphemeral(seed uint64, nodes string, length time.Duration) string {
	r, drawn := dice(seed, wordEphemeral)
	if !drawn {
		return ""
	}
	return fmt.Sprintf("ephemeral %s\nat %v wipe random %s for %v\n", nodes, between(r, length), nodes, millis(r, 200, 4000))
}

// drawReinstall has one of these nodes return under its name with an empty disk. That tends to be late in the run, since no other
// vote can be spared afterwards.
func drawReinstall(seed uint64, length time.Duration, nodes ...string) string {
	r, drawn := dice(seed, verbReinstall)
	if !drawn {
		return ""
	}
	at := max(between(r, length), between(r, length))
	return fmt.Sprintf("at %v reinstall random %s for %v\n", at, oneOf(r, nodes...), millis(r, 200, 4000))
}

// drawStateChurn returns these kinds of steps for so many nodes that all serve all roles.
func drawStateChurn(seed uint64, nodes int) string {
	text := drawReinstall(seed, stateLength, classOwner, classBackup, "leader") + drawSickOwner(seed) + drawStateRecovery(seed)
	if nodes > 1 {
		text += drawEphemeral(seed, nodeName(sharedName, nodes), stateLength)
	}
	return text
}

// drawSickOwner fills the disk of an owner of state, or has it hang, for long enough that it must hand over.
func drawSickOwner(seed uint64) string {
	r, drawn := dice(seed, "sick owner")
	if !drawn {
		return ""
	}
	lasts := millis(r, 11000, 14000)
	return fmt.Sprintf("at %v %s for %v\n", between(r, stateLength-lasts), oneOf(r, "full random owner", "lag random owner 1m"), lasts)
}

// drawStateRecovery begins a new log on a node whose old one may lack the last moves of shards.
func drawStateRecovery(seed uint64) string {
	r, drawn := dice(seed, verbRecover)
	if !drawn {
		return ""
	}
	behind := millis(r, 0, 4000)
	lasts := behind + millis(r, 6000, 9000)
	return fmt.Sprintf("at %v recover random voter behind %v for %v\n", between(r, stateLength-lasts), behind, lasts)
}
