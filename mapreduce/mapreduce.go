// Package mapreduce runs Go map functions over lines in parallel, and one reduce function over all their results:
//
//	lines ──> Maps[0] ──> Maps[1] ──> … ──> Reduce
//	             └──────────┴── lines that failed ──> Failed
//
// A [Job] describes one such computation, and is unrelated to the jobs that clients submit to a cluster. It runs as a
// weir pipeline on a single node in this process. A program that needs several nodes must build such a pipeline itself:
// see package node.
//
// Reduce runs on one goroutine. Run waits for that goroutine, and for those of the node.
package mapreduce

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"strings"

	"weir/internal/base/platform"
	"weir/internal/run"
	"weir/node"
	"weir/node/sink"
	"weir/node/tap"
	"weir/stream"
	"weir/topology"
)

const pipelineName = "mapreduce"

// Map transforms an input line, or a result of the previous Map, into any number of results. It calls emit for each
// result, and must return any error from emit. A result may be empty. line is valid only during the call, and emit
// copies its argument. If Map fails, it is retried with the same line, for three attempts in total.
type Map = func(ctx context.Context, line []byte, emit func(result []byte) error) error

// Job describes a map-reduce computation. All fields except Workers and Failed are required.
type Job struct {
	// Input provides the lines.
	Input io.Reader
	// Maps are applied in order. Each is called concurrently from several goroutines.
	Maps []Map
	// Reduce receives all results of the last Map, in no particular order.
	Reduce func(results iter.Seq[[]byte]) error
	// Workers is the number of concurrent calls of each Map. 0 means one per CPU.
	Workers int
	// Failed is called for each line that a Map could not handle. role identifies the Map as "map-1", "map-2" and so on. If
	// Failed is nil, the first such line makes Run fail.
	Failed func(role, reason string, line []byte)
}

// Run runs a job to completion, or until ctx is done.
func Run(ctx context.Context, job Job) error {
	if job.Input == nil || len(job.Maps) == 0 || job.Reduce == nil {
		return errors.New("mapreduce: a job needs Input, Maps and Reduce")
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	// reduceDone is buffered, so that the reducer never blocks on sending its error.
	results, reduceDone := make(chan []byte), make(chan error, 1)
	// reducerStopped is done once Reduce has returned, so that the sink drops further results.
	reducerStopped, markReducerStopped := context.WithCancel(context.Background())
	cfg, err := job.pipelineConfig(func(_ map[string]string, body []byte) {
		select {
		case results <- bytes.Clone(body):
		case <-reducerStopped.Done():
		}
	})
	// Run the pipeline on one node in this process.
	var inProcess run.InProcess
	if err == nil {
		inProcess.Node, err = run.NewNode(cfg) // Create the node now, because Reduce must not start if that fails.
	}
	if err != nil {
		markReducerStopped()
		return err
	}
	go func() { // This goroutine ends when results is closed or ctx is done.
		defer markReducerStopped()
		err := job.Reduce(func(yield func([]byte) bool) {
			for {
				select {
				case r, more := <-results:
					if !more || !yield(r) {
						return
					}
				case <-ctx.Done():
					return
				}
			}
		})
		if err != nil {
			cancel(err)
		}
		reduceDone <- err
	}()
	if err = cmp.Or(run.Run(ctx, cfg, inProcess), context.Cause(ctx)); err != nil {
		cancel(err) // Reduce has seen only part of the results.
	}
	close(results)
	return cmp.Or(<-reduceDone, err)
}

// pipelineConfig builds the pipeline and the roles of a job. The pipeline's sink calls onResult for each result of the
// last Map.
func (job Job) pipelineConfig(onResult func(header map[string]string, body []byte)) (run.Config, error) {
	// tap.Stdin reads lines from any io.Reader.
	lines, err := tap.Stdin(job.Input, tap.Config{})
	if err != nil {
		return run.Config{}, err
	}
	roles := []node.Role{{Name: "input", Tap: lines}, {Name: "reduce", Sink: sink.Func(onResult)}}
	roleSpecs := []topology.Role{{Name: "input", Kind: topology.KindTap}, {Name: "reduce", Kind: topology.KindSink}}
	graph := topology.New().From("input")
	for i, mapFunc := range job.Maps {
		role := fmt.Sprintf("map-%d", i+1)
		graph.To(role)
		// stream.Each makes a handler that calls the function once for each record.
		handler := stream.Each(func(ctx context.Context, r stream.Record, out stream.Emitter) error {
			return mapFunc(ctx, r.Body, func(result []byte) error { return out.Emit(ctx, stream.Out{Body: result}) })
		})
		workers := cmp.Or(job.Workers, platform.AvailableCPUs())
		// The role holds at most Capacity records at a time, and HandlerLoops goroutines call its handler.
		roles = append(roles, node.Role{Name: role, Capacity: workers, HandlerLoops: workers, Handler: handler})
		roleSpecs = append(roleSpecs, topology.Role{Name: role, Kind: topology.KindGo})
	}
	p := topology.Pipeline{Name: pipelineName}
	if p.Graph, err = graph.To("reduce").Graph(); err != nil {
		return run.Config{}, err
	}
	if job.Failed != nil {
		// Connect the port "dead" of each map role, which emits the lines that have failed, to a sink that calls job.Failed.
		for i := range job.Maps {
			p.Graph.Edges = append(p.Graph.Edges, topology.Edge{From: fmt.Sprintf("map-%d", i+1), Port: topology.PortDead, To: "failures"})
		}
		roles = append(roles, node.Role{Name: "failures", Sink: sink.DeadLetters(func(role, reason string, line []byte) {
			job.Failed(role, reason, bytes.Clone(line))
		})})
		roleSpecs = append(roleSpecs, topology.Role{Name: "failures", Kind: topology.KindSink})
	}
	slices.SortFunc(roleSpecs, func(a, b topology.Role) int { return strings.Compare(a.Name, b.Name) })
	p.Roles = roleSpecs
	return run.Config{Pipeline: p, Node: node.Config{Roles: roles}}, nil
}
