package sim

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"weir/sim/draw"
)

// This file is pure.

// Level is how hard chaos is.
type Level string

// The levels.
const (
	LevelLow    Level = "low"    // one fault at a time, a good network
	LevelMedium Level = "medium" // faults that overlap, a bad network
	LevelHigh   Level = "high"   // several at a time, a network that nobody would accept
)

// hardness is the faults of a level.
type hardness struct {
	every      time.Duration // average time from the start of a fault to the start of the next
	lasts      time.Duration // the longest fault
	loss       float64       // percent, at most; it lasts the whole run
	jitter     time.Duration // at most
	duplicated float64       // percent, at most
	reordered  float64       // percent, at most
	pauses     bool          // one seed in chaosPauses pauses a role or the pipeline
	badRecords float64       // how many records cannot be handled, relative to LevelHigh
	torn       bool          // restarts of taps, power cuts, full disks, replaced inputs, and the steps of drawOperator and drawSickness
}

var hardnesses = map[Level]hardness{
	LevelLow: {every: 8 * time.Second, lasts: 4 * time.Second, loss: 0.5, jitter: time.Millisecond, reordered: 1},
	LevelMedium: {every: 3 * time.Second, lasts: 8 * time.Second, loss: 3, jitter: 5 * time.Millisecond,
		duplicated: 2, reordered: 10, pauses: true, badRecords: 0.3},
	LevelHigh: {every: time.Second, lasts: 10 * time.Second, loss: 10, jitter: 40 * time.Millisecond,
		duplicated: 10, reordered: 25, pauses: true, badRecords: 1, torn: true},
}

const (
	// chaosLength is enough for some ten faults of the medium level.
	chaosLength = 40 * time.Second
	// chaosRate is in records a second: a third of what the fewest and slowest workers can handle.
	chaosRate = 250
	// chaosLarge: one of so many seeds has large records and little memory. A stalled sink then fills the windows
	// within some seconds.
	chaosLarge = 8
	// chaosExpands: in one of so many seeds with little memory, work makes large records of small ones. They are few, so that the seed
	// takes no longer than one with large records throughout.
	chaosExpands = 2
	// chaosKeys: in one of so many seeds all edges have a key.
	chaosKeys = 4
	// chaosWhole: one of so many seeds has a whole role. It has keys and disks too.
	chaosWhole = 8
	// chaosLossy: one of so many seeds has a lossy edge, unless it has keys or another graph.
	chaosLossy = 4
	// chaosDisks: one of so many seeds has no disks. Then nodes come back under other IDs, and there are no dead
	// letters.
	chaosDisks = 3
	// chaosPauses: one of so many seeds has a pause. It has only one, because during a pause other faults meet no
	// records.
	chaosPauses = 4
	// The first fault comes after chaosStart, when the cluster has formed. The last one comes chaosQuiet before the end.
	chaosStart = 6 * time.Second
	chaosQuiet = 2 * time.Second
)

// Chaos draws the text of a scenario from a seed, for so many nodes; 0 = as many as its graph needs. The same arguments always give the same
// text. The run itself draws the nodes, so that the cluster never loses a second vote before it has replaced the first.
func Chaos(level Level, seed uint64, nodes int) (string, error) {
	h, ok := hardnesses[level]
	if !ok {
		return "", unknown("chaos level", string(level), string(LevelLow), string(LevelMedium), string(LevelHigh))
	}
	r := rand.New(rand.NewPCG(seed, draw.Hash(string(level))))
	b := new(strings.Builder)
	fmt.Fprintf(b, "about chaos %s, drawn from seed %d\n", level, seed)
	fmt.Fprintf(b, "length %v\n", chaosLength)
	c := drawCluster(seed, cmp.Or(nodes, nodesDefault))
	b.WriteString(c.text)
	fmt.Fprintf(b, "role work takes %v capacity %d fails %.1f%%%s", millis(r, 20, 150), 24+r.IntN(41), r.Float64(), c.work)
	if c.disks && h.badRecords > 0 {
		for _, fate := range chaosFates {
			fmt.Fprintf(b, " %s %.3f%%", fate.word, fate.percent*h.badRecords*r.Float64())
		}
		fmt.Fprintf(b, " deadline %v\nrole sink poisons %.3f%%%s", millis(r, 2000, 4000), 0.1*h.badRecords*r.Float64(), c.sink)
	} else if c.sink != "" {
		fmt.Fprintf(b, "\nrole sink%s", c.sink)
	}
	taps := chaosTaps[r.IntN(len(chaosTaps))]
	if c.large { // five nodes are enough for every seed
		taps = strings.Replace(taps, "nodes 2 ", "", 1)
	}
	fmt.Fprintf(b, "\n%s%s", taps, c.graph)
	b.WriteString(h.drawNetwork(r))
	faults := slices.Clone(chaosFaults)
	if h.torn {
		faults = append(faults, "restart random tap")
	}
	if c.disks {
		b.WriteString("disks\n")
		faults = append(faults, diskNodeFaults...)
	}
	if h.torn {
		faults = append(faults, storeFaults...)
	}
	b.WriteString(h.drawFaults(r, faults, chaosLength))
	pauses := h.pauses && draw.Mix(seed, draw.Hash("pause"))%chaosPauses == 0
	if pauses {
		at := chaosStart + time.Duration(r.Int64N(int64(chaosLength-chaosQuiet-chaosStart))).Round(time.Millisecond)
		roles := []string{"", " tap", " worker", " sink"}[r.IntN(4)]
		fmt.Fprintf(b, "at %v pause%s for %v\n", at, roles, millis(r, 500, int(h.lasts/time.Millisecond)))
	}
	if h.torn {
		operator := drawOperator(seed, c, pauses)
		b.WriteString(operator)
		b.WriteString(drawSickness(seed, c))
		b.WriteString(drawEphemeral(seed, "work", chaosLength))
		if c.disks && !strings.Contains(operator, verbReplay) { // A replay would rightly miss the letters on the lost disk.
			b.WriteString(drawReinstall(seed, chaosLength, "voter", "leader", "worker"))
		}
	}
	return b.String(), nil
}

// drawNetwork returns the faults of the network that last for the whole run.
func (h hardness) drawNetwork(r *rand.Rand) string {
	b := new(strings.Builder)
	fmt.Fprintf(b, "delay %v jitter %v\n", micros(r, 2*time.Millisecond), micros(r, h.jitter))
	for _, f := range []struct {
		verb string
		most float64
	}{{"loss", h.loss}, {"duplicate", h.duplicated}, {"reorder", h.reordered}} {
		if f.most > 0 && r.IntN(3) > 0 {
			fmt.Fprintf(b, "%s %.2f%%\n", f.verb, r.Float64()*f.most)
		}
	}
	return b.String()
}

// drawFaults returns steps at random times.
func (h hardness) drawFaults(r *rand.Rand, faults []string, length time.Duration) string {
	b := new(strings.Builder)
	for at := chaosStart; at < length-chaosQuiet; at += time.Duration(r.ExpFloat64() * float64(h.every)).Round(time.Millisecond) {
		lasts := millis(r, 500, int(h.lasts/time.Millisecond))
		fmt.Fprintf(b, "at %v %s\n", at, fill(r, faults[r.IntN(len(faults))], lasts))
	}
	return b.String()
}

// clusterDraw is what a seed has instead of source -> work -> sink.
type clusterDraw struct {
	text  string // statements before those about roles
	graph string // those about its graph and roles, if it merges or keeps an order
	work  string // words about work
	sink  string // words about sink
	disks bool
	whole bool // it has the whole role sort
	large bool // it has more roles than others
}

func drawCluster(seed uint64, nodes int) (c clusterDraw) {
	one := func(of string, in uint64) bool { return draw.Mix(seed, draw.Hash(of))%in == 0 }
	whole, keys := one("whole", chaosWhole), one("keys", chaosKeys)
	c.whole, c.disks = whole, whole || !one("disks", chaosDisks)
	if !whole {
		c.graph, c.sink = drawGraph(seed, nodes, c.disks, keys)
	}
	rate, size := chaosRate, "2KiB"
	if c.graph != "" {
		rate /= 2
	}
	if one("large", chaosLarge) {
		if c.graph != "" {
			rate, size = rate/4, "16KiB"
		}
		c.text = fmt.Sprintf("size %s\nmemory 1MiB\n", size)
		if one("expands", chaosExpands) {
			rate, c.text, c.work = chaosRate/10, "memory 1MiB\n", " expands 40KiB"
		}
	}
	c.text += fmt.Sprintf("rate %d\n", rate)
	if whole {
		every := []string{"", " every 5s"}[draw.Mix(seed, draw.Hash("every"))%2]
		c.text += fmt.Sprintf("graph source -> work -> sort -> sink\nrole sort mode whole%s\n", every)
	}
	lossy := !whole && !keys && c.graph == "" && one("lossy", chaosLossy)
	switch {
	case whole || keys:
		c.text += "keys 50\n"
	case lossy:
		c.text += fmt.Sprintf(chaosBranch, []string{"newest", "oldest"}[draw.Mix(seed, draw.Hash("drops"))%2])
	}
	c.large = whole || lossy || c.graph != ""
	return c
}

// chaosFates are the largest shares of records that cannot be handled, and of pairs. Hangs and kills are rare, because
// each stops a node three times or more.
var chaosFates = []struct {
	word    string
	percent float64
}{{"poisons", 0.2}, {"hangs", 0.02}, {"kills", 0.02}, {"pairs", 10}}

// chaosBranch is the graph of a seed with a lossy edge.
const chaosBranch = "graph source -> work -> sink; source -> some\nlossy %s source -> some\nrole some nodes 1\n"

// chaosTaps are the taps that a seed draws from.
var chaosTaps = []string{"", "", "role source nodes 2 partitions 2\n", "role source nodes 2 shared 3\n", "role source live 1\n"}

// chaosFaults are the faults of all runs. LASTS, PERCENT and TIMES are drawn too.
var chaosFaults = []string{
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

// storeFaults are faults of the disks of sinks and of the inputs of taps.
var storeFaults = []string{
	"crash random sink for LASTS",
	"crash random sink for LASTS",
	"full random sink for LASTS",
	"full sink for LASTS",
	"busy work for LASTS",
	"replace random tap",
	"replace tap",
}

// diskNodeFaults are faults for nodes with disks. A cluster without disks does not survive them, or does not notice.
var diskNodeFaults = []string{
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

// fill draws the values of a fault.
func fill(r *rand.Rand, fault string, lasts time.Duration) string {
	return strings.NewReplacer(
		"LASTS", shortTime(lasts),
		"PERCENT", fmt.Sprintf("%d%%", 5+r.IntN(45)),
		"TIMES", fmt.Sprintf("%dx", 2+r.IntN(30)),
	).Replace(fault)
}

// millis draws a whole number of milliseconds.
func millis(r *rand.Rand, least, most int) time.Duration {
	return time.Duration(least+r.IntN(most-least+1)) * time.Millisecond
}

// micros draws a whole number of microseconds up to most.
func micros(r *rand.Rand, most time.Duration) time.Duration {
	return time.Duration(r.IntN(int(most/time.Microsecond)+1)) * time.Microsecond
}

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
