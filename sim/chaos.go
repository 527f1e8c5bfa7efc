package sim

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"weir/internal/base/draw"
	"weir/sim/internal/timeline"
)

// This file generates random scenarios for "weir sim --chaos". The result is ordinary scenario text (see Scenario), so
// a user can read, edit and rerun a scenario that has found a bug. All functions are pure.
//
// A scenario has statements that set up the cluster, and steps, which inject a fault at a given time. The default graph
// is source -> work -> sink. All choices derive from the seed. Some come from a random generator, and others from
// hashing the seed with the name of the choice (draw.Mix and draw.Hash), which keeps them independent of each other.

// Level is the intensity of the faults in a random scenario.
type Level string

// The chaos levels.
const (
	LevelLow    Level = "low"    // one fault at a time, on a good network
	LevelMedium Level = "medium" // overlapping faults, on a bad network
	LevelHigh   Level = "high"   // several faults at a time, on a network that nobody would accept
)

// chaosProfile holds the parameters from which the faults of a Level are generated.
type chaosProfile struct {
	meanInterval   time.Duration // mean time from the start of one fault to the start of the next
	maxDuration    time.Duration // of a single fault
	maxLoss        float64       // percent of packets; the loss lasts for the whole run
	maxJitter      time.Duration // of the packet delay
	maxDuplicates  float64       // percent of packets
	maxReordered   float64       // percent of packets
	hasPauses      bool          // one scenario in pauseOdds pauses a role or the pipeline
	badRecordScale float64       // scales the percentages in specialRecordOptions, from 0 (none) to 1
	// hasSevereFaults adds tap restarts, power cuts, full disks, replaced inputs, slow or broken machines, and actions of an
	// administrator, such as a cluster recovery.
	hasSevereFaults bool
}

var chaosProfiles = map[Level]chaosProfile{
	LevelLow: {meanInterval: 8 * time.Second, maxDuration: 4 * time.Second, maxLoss: 0.5, maxJitter: time.Millisecond, maxReordered: 1},
	LevelMedium: {meanInterval: 3 * time.Second, maxDuration: 8 * time.Second, maxLoss: 3, maxJitter: 5 * time.Millisecond,
		maxDuplicates: 2, maxReordered: 10, hasPauses: true, badRecordScale: 0.3},
	LevelHigh: {meanInterval: time.Second, maxDuration: 10 * time.Second, maxLoss: 10, maxJitter: 40 * time.Millisecond,
		maxDuplicates: 10, maxReordered: 25, hasPauses: true, badRecordScale: 1, hasSevereFaults: true},
}

// Parameters of random scenarios. A constant named xOdds with the value n means that one scenario in n has the feature x.
const (
	// chaosLength is long enough for about ten faults at LevelMedium.
	chaosLength = 40 * time.Second
	// chaosRate is the input rate in records per second. It is a third of what the role "work" can handle with the fewest and
	// slowest nodes that a scenario may have.
	chaosRate = 250
	// largeRecordOdds selects large records and little memory. If a sink stalls, unacked records then fill the senders'
	// memory within a few seconds.
	largeRecordOdds = 8
	// expansionOdds selects, among the scenarios with little memory, those in which the role "work" expands small records
	// into large ones. They get a low input rate, so that they take no longer to simulate than those whose records are large
	// from the start.
	expansionOdds = 2
	// keyedOdds selects a key on every edge.
	keyedOdds = 4
	// wholeInputOdds selects a whole-input role (`mode: whole`). Such a scenario also has keys and disks.
	wholeInputOdds = 8
	// lossyEdgeOdds selects an edge that drops records instead of applying backpressure, among the scenarios that have no
	// keys and the default graph.
	lossyEdgeOdds = 4
	// disklessOdds selects nodes without disks. Such nodes restart under new IDs, and cannot store dead letters.
	disklessOdds = 3
	// pauseOdds selects a pause. A scenario has at most one, because other faults hit no records during a pause.
	pauseOdds = 4
	// chaosWarmup is the time of the first fault, when the cluster has formed. The last fault starts at least
	// chaosCooldown before the end.
	chaosWarmup   = 6 * time.Second
	chaosCooldown = 2 * time.Second
)

// Chaos generates the text of a random scenario for a cluster with the given number of nodes. If nodes is 0, the
// cluster has as many as the generated graph needs. The same arguments always give the same text.
//
// Most faults name their victim as "random", so that the simulator chooses it only when the fault starts. The choice can
// then take the cluster's condition into account. For example, a voter that stops without a disk is lost for good, and
// the simulator spares the other voters until the cluster has replaced it.
func Chaos(level Level, seed uint64, nodes int) (string, error) {
	profile, ok := chaosProfiles[level]
	if !ok {
		return "", unknownWordError("chaos level", string(level), string(LevelLow), string(LevelMedium), string(LevelHigh))
	}
	r := rand.New(rand.NewPCG(seed, draw.Hash(string(level))))
	b := new(strings.Builder)
	fmt.Fprintf(b, "about chaos %s, generated from seed %d\n", level, seed)
	fmt.Fprintf(b, "length %v\n", chaosLength)
	c := generateCluster(seed, cmp.Or(nodes, defaultNodes))
	b.WriteString(c.header)
	// "takes" is the time for each record, and "fails" the percentage of records that fail a few times before they succeed.
	fmt.Fprintf(b, "role work takes %v capacity %d fails %.1f%%%s", randomMillis(r, 20, 150), 24+r.IntN(41), r.Float64(), c.workOptions)
	if c.hasDisks && profile.badRecordScale > 0 {
		for _, special := range specialRecordOptions {
			fmt.Fprintf(b, " %s %.3f%%", special.option, special.maxPercent*profile.badRecordScale*r.Float64())
		}
		fmt.Fprintf(b, " deadline %v\nrole sink poisons %.3f%%%s", randomMillis(r, 2000, 4000), 0.1*profile.badRecordScale*r.Float64(), c.sinkOptions)
	} else if c.sinkOptions != "" {
		fmt.Fprintf(b, "\nrole sink%s", c.sinkOptions)
	}
	taps := tapVariants[r.IntN(len(tapVariants))]
	if c.hasExtraRoles { // drop the second tap node, so that five nodes are enough for every generated graph
		taps = strings.Replace(taps, "nodes 2 ", "", 1)
	}
	fmt.Fprintf(b, "\n%s%s", taps, c.graphText)
	b.WriteString(profile.generateNetworkFaults(r))
	faults := slices.Clone(commonFaults)
	if profile.hasSevereFaults {
		faults = append(faults, "restart random tap")
	}
	if c.hasDisks {
		b.WriteString("disks\n")
		faults = append(faults, durableNodeFaults...)
	}
	if profile.hasSevereFaults {
		faults = append(faults, storageFaults...)
	}
	b.WriteString(profile.generateFaults(r, faults, chaosLength))
	hasPause := profile.hasPauses && draw.Mix(seed, draw.Hash("pause"))%pauseOdds == 0
	if hasPause {
		at := chaosWarmup + time.Duration(r.Int64N(int64(chaosLength-chaosCooldown-chaosWarmup))).Round(time.Millisecond)
		roles := []string{"", " tap", " worker", " sink"}[r.IntN(4)]
		fmt.Fprintf(b, "at %v pause%s for %v\n", at, roles, randomMillis(r, 500, int(profile.maxDuration/time.Millisecond)))
	}
	if profile.hasSevereFaults {
		adminSteps := generateAdminSteps(seed, c, hasPause)
		b.WriteString(adminSteps)
		b.WriteString(generateDegradations(seed, c))                // machines that slow down, fail every record or power off
		b.WriteString(generateEphemeral(seed, "work", chaosLength)) // ephemeral nodes, one of which is destroyed with its disk
		// A "reinstall" step erases a node's disk. A replay of dead letters would legitimately miss those on that disk, so a
		// scenario has only one of the two steps.
		if c.hasDisks && !strings.Contains(adminSteps, verbReplay) {
			b.WriteString(generateReinstall(seed, chaosLength, "voter", "leader", "worker"))
		}
		b.WriteString(generateStalls(seed))
		b.WriteString(generateGateways(seed, chaosLength, "work", "worker", "sink", "tap", "voter"))
		b.WriteString(generateSlowness(seed, c.hasDisks, chaosLength))
		return addCalmPeriod(seed, b.String()), nil
	}
	return b.String(), nil
}

// generateNetworkFaults returns the statements for the network faults that last for the whole run.
func (p chaosProfile) generateNetworkFaults(r *rand.Rand) string {
	b := new(strings.Builder)
	fmt.Fprintf(b, "delay %v jitter %v\n", randomMicros(r, 2*time.Millisecond), randomMicros(r, p.maxJitter))
	for _, f := range []struct {
		verb       string
		maxPercent float64
	}{{"loss", p.maxLoss}, {"duplicate", p.maxDuplicates}, {"reorder", p.maxReordered}} {
		if f.maxPercent > 0 && r.IntN(3) > 0 {
			fmt.Fprintf(b, "%s %.2f%%\n", f.verb, r.Float64()*f.maxPercent)
		}
	}
	return b.String()
}

// generateFaults returns steps that are chosen from templates, and start at exponentially distributed intervals.
func (p chaosProfile) generateFaults(r *rand.Rand, templates []string, length time.Duration) string {
	b := new(strings.Builder)
	for at := chaosWarmup; at < length-chaosCooldown; at += time.Duration(r.ExpFloat64() * float64(p.meanInterval)).Round(time.Millisecond) {
		duration := randomMillis(r, 500, int(p.maxDuration/time.Millisecond))
		fmt.Fprintf(b, "at %v %s\n", at, expandFault(r, templates[r.IntN(len(templates))], duration))
	}
	return b.String()
}

// generatedCluster describes how the cluster of a scenario differs from the default, source -> work -> sink.
type generatedCluster struct {
	header        string // the statements that precede those about roles
	graphText     string // the statements about the graph and its roles, if generateGraph has produced one
	workOptions   string // additional options for the statement "role work"
	sinkOptions   string // additional options for the statement "role sink"
	hasDisks      bool
	hasWholeInput bool // the graph has the whole-input role "sort"
	hasExtraRoles bool // the graph has more roles than the default
}

// generateCluster chooses the graph, rate, record size, memory, keys and disks of a scenario.
func generateCluster(seed uint64, nodes int) (c generatedCluster) {
	hasFeature := func(feature string, odds uint64) bool { return draw.Mix(seed, draw.Hash(feature))%odds == 0 }
	wholeInput, keyed := hasFeature("whole", wholeInputOdds), hasFeature("keys", keyedOdds)
	c.hasWholeInput, c.hasDisks = wholeInput, wholeInput || !hasFeature("disks", disklessOdds)
	if !wholeInput {
		c.graphText, c.sinkOptions = generateGraph(seed, nodes, c.hasDisks, keyed)
	}
	rate, size := chaosRate, "2KiB"
	if c.graphText != "" {
		rate /= 2
	}
	if hasFeature("large", largeRecordOdds) {
		if c.graphText != "" {
			rate, size = rate/4, "16KiB"
		}
		c.header = fmt.Sprintf("size %s\nmemory 1MiB\n", size)
		if hasFeature("expands", expansionOdds) {
			rate, c.header, c.workOptions = chaosRate/10, "memory 1MiB\n", " expands 40KiB"
		}
	}
	c.header += fmt.Sprintf("rate %d\n", rate)
	if wholeInput {
		every := []string{"", " every 5s"}[draw.Mix(seed, draw.Hash("every"))%2]
		c.header += fmt.Sprintf("graph source -> work -> sort -> sink\nrole sort mode whole%s\n", every)
	}
	lossy := !wholeInput && !keyed && c.graphText == "" && hasFeature("lossy", lossyEdgeOdds)
	switch {
	case wholeInput || keyed:
		c.header += "keys 50\n"
	case lossy:
		c.header += fmt.Sprintf(lossyGraphFormat, []string{"newest", "oldest"}[draw.Mix(seed, draw.Hash("drops"))%2])
	}
	c.hasExtraRoles = wholeInput || lossy || c.graphText != ""
	return c
}

// specialRecordOptions lists the role options that make some records behave specially, each with the largest percentage
// of records that is generated. With "poisons" they fail on every attempt, with "hangs" they block, with "kills" they
// crash their node, and with "pairs" they yield two outputs. The middle two are rare, because each such record stops a
// node three times or more.
var specialRecordOptions = []struct {
	option     string
	maxPercent float64
}{{"poisons", 0.2}, {"hangs", 0.02}, {"kills", 0.02}, {"pairs", 10}}

// lossyGraphFormat is the graph of a scenario with a lossy edge, which leads to a second sink named "some". Its argument
// says which records the edge drops: "newest" or "oldest".
const lossyGraphFormat = "graph source -> work -> sink; source -> some\nlossy %s source -> some\nrole some nodes 1\n"

// tapVariants are the tap configurations, of which a scenario gets one. The empty string selects the default. The number
// after "partitions", "shared" or "live" is that of the tap's partitions. With "shared", the tap's nodes divide them
// among themselves, and with "live", a record cannot be read again.
var tapVariants = []string{"", "", "role source nodes 2 partitions 2\n", "role source nodes 2 shared 3\n", "role source live 1\n"}

// commonFaults are the fault templates for all levels. expandFault replaces the placeholders LASTS, PERCENT and TIMES.
//
// A "worker" is a node of a role between tap and sink, a "bare" node has no role, and "rest" means all other nodes.
// "freeze" is like SIGSTOP, and "cut" drops packets in the direction of the arrow. Under "stall", a node accepts records
// but does not finish them, and under "busy" it asks for them to be retried later.
var commonFaults = []string{
	"kill random worker for LASTS",
	"kill random sink for LASTS",
	"kill random leader for LASTS",
	"kill random bare for LASTS",
	"restart random worker",
	"restart random sink",
	"drain random worker for LASTS",
	"freeze random worker for LASTS",
	"freeze random sink for LASTS",
	"freeze random voter for LASTS",
	"freeze random tap for LASTS",
	"partition random worker random sink | rest for LASTS",
	"partition random voter | rest for LASTS",
	"partition random tap | rest for LASTS",
	"cut random worker -> rest for LASTS",
	"cut rest -> random worker for LASTS",
	"cut random worker <-> random sink for LASTS",
	"cut random tap -> random worker for LASTS",
	"cut random sink -> random worker for LASTS",
	"cut leader -> random follower for LASTS",
	"loss PERCENT on random worker for LASTS",
	"loss PERCENT bursts 20 on random sink for LASTS",
	"loss PERCENT on random voter for LASTS",
	"reorder PERCENT on random worker for LASTS",
	"duplicate PERCENT on random worker for LASTS",
	"bandwidth 256KiB on random worker for LASTS",
	"delay 50ms jitter 50ms on random worker for LASTS",
	"slow random worker TIMES for LASTS",
	"stall random worker for LASTS",
	"stall random sink for LASTS",
	"stall sink for LASTS",
	"busy random worker for LASTS",
	"busy random sink for LASTS",
}

// storageFaults are the fault templates for the disks of sinks and the inputs of taps. "crash" is a power cut, "full"
// fills the disk, and "replace" gives a tap a different input.
var storageFaults = []string{
	"crash random sink for LASTS",
	"crash random sink for LASTS",
	"full random sink for LASTS",
	"full sink for LASTS",
	"busy work for LASTS",
	"replace random tap",
	"replace tap",
}

// durableNodeFaults are the fault templates for nodes with disks. A cluster without disks would either not survive
// them, or not notice them. "move" restarts a node at a different address.
var durableNodeFaults = []string{
	"kill all for LASTS",
	"kill voter for LASTS",
	"kill random tap for LASTS",
	"restart leader",
	"restart random voter",
	"restart random voter",
	"move random voter",
	"move random worker",
	"move random sink",
}

// expandFault replaces the placeholders of a fault template: LASTS by duration, and the others by random values.
func expandFault(r *rand.Rand, template string, duration time.Duration) string {
	return strings.NewReplacer(
		"LASTS", timeline.FormatDuration(duration),
		"PERCENT", fmt.Sprintf("%d%%", 5+r.IntN(45)),
		"TIMES", fmt.Sprintf("%dx", 2+r.IntN(30)),
	).Replace(template)
}

// randomMillis returns a random whole number of milliseconds in [lo, hi].
func randomMillis(r *rand.Rand, lo, hi int) time.Duration {
	return time.Duration(lo+r.IntN(hi-lo+1)) * time.Millisecond
}

// randomMicros returns a random whole number of microseconds in [0, limit].
func randomMicros(r *rand.Rand, limit time.Duration) time.Duration {
	return time.Duration(r.IntN(int(limit/time.Microsecond)+1)) * time.Microsecond
}

// The odds of the steps in generateAdminSteps, among the scenarios that can have them.
const (
	rerunOdds    = 4
	recoveryOdds = 3
	replayOdds   = 2
)

// firstRerunAt is the time of the first "rerun" step, which lets the pipeline finish and then runs it again over more
// input. The step is early, so that the second run starts at about the same time as the faults.
const firstRerunAt = 3 * time.Second

// generateAdminSteps returns the steps that involve data directories. Most are actions of an administrator: reruns, a
// cluster recovery, and replays of dead letters. The others fill the disks of a whole-input role. These steps use their
// own random generator, so the other steps of the scenario do not depend on them.
func generateAdminSteps(seed uint64, c generatedCluster, hasPause bool) string {
	if !c.hasDisks {
		return ""
	}
	r, b := rand.New(rand.NewPCG(seed, draw.Hash("operator"))), new(strings.Builder)
	if r.IntN(rerunOdds) == 0 {
		fmt.Fprintf(b, "at %v rerun\nat %v rerun\n", firstRerunAt, randomFaultTime(r, chaosLength))
	}
	// A recovery from quorum loss continues from the Raft log of one node, which lags by logLag, and so loses the latest
	// commands. One of those could be the end of a pause, or an "omit" step, which removes a role from the graph. A real
	// administrator would repeat the command. A scenario does not, so it has a recovery only if it has neither.
	if r.IntN(recoveryOdds) == 0 && !hasPause && !strings.Contains(c.graphText, verbOmit) {
		logLag := randomMillis(r, 0, 8000)
		duration := logLag + randomMillis(r, 8000, 12000)
		fmt.Fprintf(b, "at %v recover random voter behind %v for %v\n", randomFaultTime(r, chaosLength-duration), logLag, duration)
	}
	if r.IntN(replayOdds) == 0 && c.graphText == "" {
		fmt.Fprintf(b, "at %v replay\nat %v replay\n", randomFaultTime(r, chaosLength), randomFaultTime(r, chaosLength))
	}
	for i := 0; c.hasWholeInput && i < 4; i++ {
		fmt.Fprintf(b, "at %v full %ssort for %v\n", randomFaultTime(r, chaosLength), []string{"", "random "}[r.IntN(2)], randomMillis(r, 100, 4000))
	}
	return b.String()
}
