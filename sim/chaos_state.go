package sim

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"weir/internal/base/draw"
	"weir/internal/specfile"
	"weir/sim/internal/simmodel"
)

// This file generates random pipelines of real stateful steps (dedupe and aggregates), together with their input and
// their faults. The output of these pipelines depends only on the input. It must therefore equal the output of the
// reference run, which has no faults.

const (
	// statefulLength is how long the simulation of such a pipeline lasts, in virtual time. It allows about ten faults, and
	// keeps the cost of a seed at a few CPU seconds.
	statefulLength = 22 * time.Second
	// statefulLinesPerSecond is the rate of the input. Each tap then sends a block of a few lines five times a second.
	statefulLinesPerSecond = 60
	// wipesPerRun is how many nodes a run at the highest fault level wipes, that is, destroys together with their disks. A
	// wipe is postponed while there is no node that the cluster could safely lose.
	wipesPerRun = 3
	// firstEventTime is the event time of the first input lines, in seconds since 1970.
	firstEventTime = 1_700_000_000

	aggregateFunctions = "{hits: count, ms: sum(.ms), users: distinct(.user), p95: 'quantile(0.95; .ms)', slowest: 'top(2; .ms; .id)', ids: collect(.id)}"
)

// statefulFaults are the templates of scenario lines for a cluster in which every node serves every role. Each names a
// fault and the class of nodes that it hits. "owner" and "backup" are the nodes with the primary and the second replica
// of a shard, and "rest" means all other nodes. "cut" breaks the network in the direction of the arrow, and "full" fills
// a disk. LASTS is replaced by a random duration, and PERCENT by a random percentage.
var statefulFaults = []string{
	"kill random owner for LASTS",
	"kill random backup for LASTS",
	"kill leader for LASTS",
	"crash random all for LASTS",
	"restart random owner",
	"restart random backup",
	"restart all",
	"move random all",
	"drain random owner for LASTS",
	"freeze random owner for LASTS",
	"freeze random backup for LASTS",
	"partition random owner | rest for LASTS",
	"cut random owner <-> backup for LASTS",
	"cut random owner <-> leader for LASTS",
	"cut random all -> rest for LASTS",
	"cut rest -> random all for LASTS",
	"loss PERCENT on random all for LASTS",
	"loss PERCENT bursts 20 on random owner for LASTS",
	"reorder PERCENT on random all for LASTS",
	"duplicate PERCENT on random all for LASTS",
	"delay 50ms jitter 50ms on random backup for LASTS",
	"bandwidth 256KiB on random backup for LASTS",
	"stall random tap for LASTS",
	"stall sink for LASTS",
	"busy random owner for LASTS",
	"full random owner for LASTS",
}

// StatefulShape generates a pipeline and its input from a seed. It returns them as a Shape, the value that tells the
// simulator to run a scenario's faults against this pipeline instead of the scenario's own. The pipeline has a windowed
// aggregate over unbounded input, and often also a dedupe step and a sharded aggregate.
func StatefulShape(ctx context.Context, seed uint64) (Shape, error) {
	r := rand.New(rand.NewPCG(seed, draw.Hash("pipeline"))) // Hashing a label gives each use of the seed its own random sequence.
	text := generatePipeline(r)
	f, err := specfile.Parse("stateful.yaml", []byte(text), nil)
	if err != nil {
		return Shape{}, fmt.Errorf("the pipeline of seed %d: %w", seed, err)
	}
	// Samples is the input of each tap. Exact requires the output to equal that of the reference run, unless a fault has
	// destroyed data.
	opt := simmodel.Options{Samples: make(map[string][]simmodel.Sample), Exact: true}
	for _, name := range f.Pipeline.Graph.Roles() {
		if f.Roles[name].Tap != nil {
			opt.Samples[name] = []simmodel.Sample{{Text: generateEvents(r, name)}}
		}
	}
	p, err := simmodel.New(ctx, f, opt)
	if err != nil {
		return Shape{}, fmt.Errorf("the pipeline of seed %d: %w", seed, err)
	}
	// Simulate the pipeline with weir's real steps, rather than with synthetic workers. That sets shape.Real to p.
	shape := RealShape(p)
	shape.generatedYAML = text
	shape.About = []string{"real: the steps that each seed generates", "modelled: taps that resume, and a sink that drops duplicates"}
	return shape, nil
}

func randomChoice(r *rand.Rand, texts ...string) string { return texts[r.IntN(len(texts))] }

// generatePipeline returns the YAML text of a random stateful pipeline. The simulation models its taps and its sink, so
// nothing connects to the addresses in it.
func generatePipeline(r *rand.Rand) string {
	var roles, graph []string
	addRole := func(name, settings string) { roles = append(roles, fmt.Sprintf("  %s: {%s}\n", name, settings)) }
	windows := []string{"size: 2s", "size: 6s, step: 2s", "gap: 600ms"}

	upstream := randomChoice(r, "east", "east, west", "east, west")
	for name := range strings.SplitSeq(upstream, ", ") {
		addRole(name, "tap: {kafka: {brokers: ['127.0.0.1:9092'], topic: "+name+"}}, records: block")
	}
	if r.IntN(4) > 0 {
		addRole("fresh", "dedupe: {key: .id"+randomChoice(r, "", ", within: 2s, time: .time")+"}")
		graph = append(graph, upstream+" -> fresh"+randomChoice(r, "", "; fresh.duplicate -> out"))
		upstream = "fresh"
	}
	addRole("perurl", fmt.Sprintf("aggregate: {by: {url: .url}, window: {%s, time: .time, late: 1s}, into: %s}",
		randomChoice(r, windows...), aggregateFunctions))
	graph = append(graph, upstream+" -> perurl -> out"+randomChoice(r, "", "; perurl.late -> out"))
	if r.IntN(3) == 0 {
		addRole("busiest", "aggregate: {window: {size: 4s, time: .window_end}, into: {url: 'max_by(.hits; .url)', hits: sum(.hits)}}")
		graph = append(graph, "perurl -> busiest -> out")
	}
	if r.IntN(2) == 0 {
		window := randomChoice(r, "", "window: {"+randomChoice(r, windows...)+", time: .time}, ")
		addRole("archive", "tap: {file: archive.jsonl}, shared: true")
		addRole("peruser", fmt.Sprintf("aggregate: {by: {user: .user}, %sinto: %s}, nodes: %d", window, aggregateFunctions, 2+r.IntN(2)))
		graph = append(graph, "archive -> peruser -> out")
	}
	addRole("out", "sink: {postgres: {url: 'postgres://127.0.0.1/weir', table: results}}")
	return fmt.Sprintf("pipeline: stateful\ngraph: %s\nroles:\n%s", strings.Join(graph, "; "), strings.Join(roles, ""))
}

// generateEvents returns the JSON lines that a tap reads. Some repeat an earlier ID, some are late, and a few have a
// time in the far future. IDs start with the tap's name, so two taps never share one.
func generateEvents(r *rand.Rand, tap string) (text []byte) {
	const lines = statefulLinesPerSecond * int(statefulLength/time.Second)
	secondsPerLine := 0.03 + 0.04*r.Float64() // random, so that the event times of different taps drift apart
	for n := range lines {
		id, eventTime := n, firstEventTime+float64(n)*secondsPerLine-r.Float64()
		switch chance := r.IntN(200); {
		case chance < 30:
			id -= r.IntN(100)
		case chance < 36:
			eventTime -= 5 * r.Float64()
		case n%250 == 100:
			eventTime += 1e8
		}
		text = fmt.Appendf(text, `{"id":"%s%d","time":%.3f,"url":"/%d","user":%d,"ms":%d}`+"\n", tap, id, eventTime, r.IntN(8), r.IntN(20), r.IntN(900))
	}
	return text
}

// ChaosFor returns the text of a random fault scenario that fits the given shape. level sets how severe the faults are.
// If the shape runs weir's real steps and their state is replicated, LevelHigh also destroys nodes together with their
// disks.
func ChaosFor(level Level, seed uint64, shape Shape) (string, error) {
	text, err := Chaos(level, seed, shape.Nodes)
	if err != nil {
		return "", err
	}
	r, profile := rand.New(rand.NewPCG(seed, draw.Hash("state"))), chaosProfiles[level]
	// Chaos has written the scenario for a built-in graph. Fit replaces the roles that it names with those of shape.
	text, duration := Fit(text, shape), chaosLength
	nodes := 0
	if shape.generatedYAML != "" {
		// Cap the size of the generated text. One node beyond maxNodes is enough for the parser to reject the scenario.
		nodes = min(shape.Nodes, maxNodes+1)
		nodes = cmp.Or(nodes, []int{3, 3, 3, 4}[r.IntN(4)])
		text = fmt.Sprintf("about chaos %s for steps with state, generated from seed %d\n%s", level, seed, generateStatefulScenario(r, profile, shape, nodes))
		duration = statefulLength
	}
	// Wipe nodes only if Real.Copied reports that the state of some role is replicated. Do not wipe any if the scenario
	// includes a recovery, which kills all voters but one and needs them to return.
	if profile.hasSevereFaults && shape.Real != nil && slices.ContainsFunc(shape.Graph.Roles(), shape.Real.Copied) &&
		!strings.Contains(text, " "+verbRecover+" ") {
		text += generateWipes(r, duration)
	}
	if profile.hasSevereFaults && shape.generatedYAML != "" {
		text += generateStateChurn(seed, nodes) // Add faults such as a reinstalled node, a failing disk and a recovery.
		text += generateSlowness(seed, true, statefulLength)
	}
	return text, nil
}

// generateStatefulScenario returns the nodes, load and faults for a pipeline from StatefulShape. The text starts with
// the pipeline file, as a comment.
func generateStatefulScenario(r *rand.Rand, profile chaosProfile, shape Shape, nodes int) string {
	b := new(strings.Builder)
	for line := range strings.Lines(shape.generatedYAML) {
		b.WriteString("# " + line)
	}
	for i := range nodes {
		fmt.Fprintf(b, "node %s roles %s\n", nodeName(sharedNodePrefix, i+1), strings.Join(shape.Graph.Roles(), " "))
	}
	fmt.Fprintf(b, "disks\nlength %v\nrate %d\n", statefulLength, statefulLinesPerSecond)
	b.WriteString(profile.generateNetworkFaults(r))
	// The cluster has only about three nodes, so each fault hits a third of it. Make the faults rarer and shorter, so that
	// the cluster still does some work in between.
	profile.meanInterval *= 2
	profile.maxDuration = profile.maxDuration * 2 / 3
	b.WriteString(profile.generateFaults(r, statefulFaults, statefulLength))
	return b.String()
}

// generateWipes divides the run into wipesPerRun equal periods, and returns for each a scenario line that wipes a node.
func generateWipes(r *rand.Rand, runDuration time.Duration) (text string) {
	period := (runDuration - chaosWarmup - chaosCooldown) / wipesPerRun
	for i := range time.Duration(wipesPerRun) {
		at := (chaosWarmup + i*period + randomMicros(r, period)).Round(time.Millisecond)
		text += fmt.Sprintf("at %v wipe random %s for %v\n", at, randomChoice(r, classOwner, classOwner, classBackup, "leader"), randomMillis(r, 200, 4000))
	}
	return text
}
