package sim

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"weir/internal/simmodel"
	"weir/node/spec"
	"weir/sim/draw"
)

// This file draws pipelines of real steps with state, their input and their faults. Their rows depend on the input alone, so no
// difference from the undisturbed run is allowed.

const (
	// stateLength is enough for some ten faults, and keeps a seed at a few CPU seconds.
	stateLength = 22 * time.Second
	// stateRate is in lines a second. Each tap then sends a block of a few lines five times a second.
	stateRate = 60
	// stateWipes is how many nodes a seed of LevelHigh loses for good, if the cluster can spare them.
	stateWipes = 3
	// stateEpoch is the time of the first lines, in seconds since 1970.
	stateEpoch = 1_700_000_000

	stateFunctions = "{hits: count, ms: sum(.ms), users: distinct(.user), p95: 'quantile(0.95; .ms)', slowest: 'top(2; .ms; .id)', ids: collect(.id)}"
)

// stateFaults are faults for nodes that all serve all roles.
var stateFaults = []string{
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

// StatefulShape draws a pipeline with live windows, and often with dedupe and an aggregate in shards, and its input.
func StatefulShape(ctx context.Context, seed uint64) (Shape, error) {
	r := rand.New(rand.NewPCG(seed, draw.Hash("pipeline")))
	text := drawPipeline(r)
	f, err := spec.Parse("stateful.yaml", []byte(text), nil)
	if err != nil {
		return Shape{}, fmt.Errorf("the pipeline of seed %d: %w", seed, err)
	}
	opt := simmodel.Options{Samples: make(map[string][]simmodel.Sample), Exact: true}
	for _, name := range f.Pipeline.Graph.Roles() {
		if f.Roles[name].Tap != nil {
			opt.Samples[name] = []simmodel.Sample{{Text: drawEvents(r, name)}}
		}
	}
	p, err := simmodel.New(ctx, f, opt)
	if err != nil {
		return Shape{}, fmt.Errorf("the pipeline of seed %d: %w", seed, err)
	}
	shape := RealShape(p)
	shape.drawn = text
	shape.About = []string{"real: the steps that each seed draws", "modelled: taps that resume, and a sink that drops duplicates"}
	return shape, nil
}

func oneOf(r *rand.Rand, texts ...string) string { return texts[r.IntN(len(texts))] }

func drawPipeline(r *rand.Rand) string {
	var roles, graph []string
	role := func(name, keys string) { roles = append(roles, fmt.Sprintf("  %s: {%s}\n", name, keys)) }
	windows := []string{"size: 2s", "size: 6s, step: 2s", "gap: 600ms"}

	feed := oneOf(r, "east", "east, west", "east, west")
	for name := range strings.SplitSeq(feed, ", ") {
		role(name, "tap: {kafka: {brokers: ['127.0.0.1:9092'], topic: "+name+"}}, records: block")
	}
	if r.IntN(4) > 0 {
		role("fresh", "dedupe: {key: .id"+oneOf(r, "", ", within: 2s, time: .time")+"}")
		graph = append(graph, feed+" -> fresh"+oneOf(r, "", "; fresh.duplicate -> out"))
		feed = "fresh"
	}
	role("perurl", fmt.Sprintf("aggregate: {by: {url: .url}, window: {%s, time: .time, late: 1s}, into: %s}", oneOf(r, windows...), stateFunctions))
	graph = append(graph, feed+" -> perurl -> out"+oneOf(r, "", "; perurl.late -> out"))
	if r.IntN(3) == 0 {
		role("busiest", "aggregate: {window: {size: 4s, time: .window_end}, into: {url: 'max_by(.hits; .url)', hits: sum(.hits)}}")
		graph = append(graph, "perurl -> busiest -> out")
	}
	if r.IntN(2) == 0 {
		window := oneOf(r, "", "window: {"+oneOf(r, windows...)+", time: .time}, ")
		role("archive", "tap: {file: archive.jsonl}, shared: true")
		role("peruser", fmt.Sprintf("aggregate: {by: {user: .user}, %sinto: %s}, nodes: %d", window, stateFunctions, 2+r.IntN(2)))
		graph = append(graph, "archive -> peruser -> out")
	}
	role("out", "sink: {postgres: {url: 'postgres://127.0.0.1/weir', table: results}}")
	return fmt.Sprintf("pipeline: stateful\ngraph: %s\nroles:\n%s", strings.Join(graph, "; "), strings.Join(roles, ""))
}

// drawEvents returns the lines of a tap. Some repeat an ID, some are late, and a few are from the far future. No other tap has their IDs.
func drawEvents(r *rand.Rand, tap string) (text []byte) {
	const lines = stateRate * int(stateLength/time.Second)
	pace := 0.03 + 0.04*r.Float64() // The taps' times drift apart.
	for n := range lines {
		id, at := n, stateEpoch+float64(n)*pace-r.Float64()
		switch chance := r.IntN(200); {
		case chance < 30:
			id -= r.IntN(100)
		case chance < 36:
			at -= 5 * r.Float64()
		case n%250 == 100:
			at += 1e8
		}
		text = fmt.Appendf(text, `{"id":"%s%d","time":%.3f,"url":"/%d","user":%d,"ms":%d}`+"\n", tap, id, at, r.IntN(8), r.IntN(20), r.IntN(900))
	}
	return text
}

// ChaosFor is Chaos for the cluster of a shape. Where real state has a copy, LevelHigh also loses nodes for good.
func ChaosFor(level Level, seed uint64, shape Shape) (string, error) {
	text, err := Chaos(level, seed, shape.Nodes)
	if err != nil {
		return "", err
	}
	r, h := rand.New(rand.NewPCG(seed, draw.Hash("state"))), hardnesses[level]
	text, length := Fit(text, shape), chaosLength
	nodes := 0
	if shape.drawn != "" {
		nodes = min(shape.Nodes, nodesMax+1)
		nodes = cmp.Or(nodes, []int{3, 3, 3, 4}[r.IntN(4)])
		text = fmt.Sprintf("about chaos %s for steps with state, drawn from seed %d\n%s", level, seed, drawStateFaults(r, h, shape, nodes))
		length = stateLength
	}
	// A recovery needs the voters that it has lost to return.
	if h.torn && shape.Real != nil && slices.ContainsFunc(shape.Graph.Roles(), shape.Real.Copied) && !strings.Contains(text, " "+verbRecover+" ") {
		text += drawWipes(r, length)
	}
	if h.torn && shape.drawn != "" {
		text += drawStateChurn(seed, nodes)
	}
	return text, nil
}

func drawStateFaults(r *rand.Rand, h hardness, shape Shape, nodes int) string {
	b := new(strings.Builder)
	for line := range strings.Lines(shape.drawn) {
		b.WriteString("# " + line)
	}
	for i := range nodes {
		fmt.Fprintf(b, "node %s roles %s\n", nodeName(sharedName, i+1), strings.Join(shape.Graph.Roles(), " "))
	}
	fmt.Fprintf(b, "disks\nlength %v\nrate %d\n", stateLength, stateRate)
	b.WriteString(h.drawNetwork(r))
	h.every *= 2 // Each fault hits a third of the cluster, which must still do some work between them.
	h.lasts = h.lasts * 2 / 3
	b.WriteString(h.drawFaults(r, stateFaults, stateLength))
	return b.String()
}

// drawWipes spreads the losses of nodes over a run.
func drawWipes(r *rand.Rand, length time.Duration) (text string) {
	part := (length - chaosStart - chaosQuiet) / stateWipes
	for i := range time.Duration(stateWipes) {
		at := (chaosStart + i*part + micros(r, part)).Round(time.Millisecond)
		text += fmt.Sprintf("at %v wipe random %s for %v\n", at, oneOf(r, classOwner, classOwner, classBackup, "leader"), millis(r, 200, 4000))
	}
	return text
}
