// Package mapreduce runs Go functions over lines in parallel, and one function over all that comes of them:
//
//	lines ──> Maps[0] ──> Maps[1] ──> … ──> Reduce
//	              └──────────┴── lines that failed ──> Failed
//
// It is a pipeline on one node in this process. A program that needs several nodes makes such a pipeline itself: see package node.
// One goroutine runs Reduce. Run waits for it and for those of the node.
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

// name is the pipeline's.
const name = "mapreduce"

// Map makes results of a line, or of a result of the Map before it: it calls emit for each, and returns the error of emit. The line
// is lent, and emit copies. A result may be empty. If Map fails, it gets the line again, three times in all.
type Map = func(ctx context.Context, line []byte, emit func(result []byte) error) error

// Job is what Run does. All but Workers and Failed are needed.
type Job struct {
	Input   io.Reader
	Maps    []Map                                  // are called from several goroutines
	Reduce  func(results iter.Seq[[]byte]) error   // gets all results of the last Map, in any order
	Workers int                                    // calls of each Map at once; 0 = one a CPU
	Failed  func(role, reason string, line []byte) // is told of each line that map-1, map-2 … could not handle; nil: the first one ends Run
}

// Run runs a job to its end, or until ctx is done.
func Run(ctx context.Context, job Job) error {
	if job.Input == nil || len(job.Maps) == 0 || job.Reduce == nil {
		return errors.New("mapreduce: a job needs Input, Maps and Reduce")
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	results, reduced := make(chan []byte), make(chan error, 1) // length 1: Run may end before it looks
	over, stop := context.WithCancel(context.Background())     // nobody takes results any more
	cfg, err := job.config(func(_ map[string]string, body []byte) {
		select {
		case results <- bytes.Clone(body):
		case <-over.Done():
		}
	})
	var here run.InProcess
	if err == nil {
		here.Node, err = run.NewNode(cfg) // Reduce must not begin if this fails.
	}
	if err != nil {
		stop()
		return err
	}
	go func() { // ended by the end of results, or by ctx
		defer stop()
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
		reduced <- err
	}()
	if err = cmp.Or(run.Run(ctx, cfg, here), context.Cause(ctx)); err != nil {
		cancel(err) // what was reduced is not all
	}
	close(results)
	return cmp.Or(<-reduced, err)
}

// config makes the pipeline and the roles of a job. result is told of each result.
func (job Job) config(result func(header map[string]string, body []byte)) (run.Config, error) {
	lines, err := tap.Stdin(job.Input, tap.Config{})
	if err != nil {
		return run.Config{}, err
	}
	roles := []node.Role{{Name: "input", Tap: lines}, {Name: "reduce", Sink: sink.Func(result)}}
	kinds := []topology.Role{{Name: "input", Kind: topology.KindTap}, {Name: "reduce", Kind: topology.KindSink}}
	graph := topology.New().From("input")
	for i, do := range job.Maps {
		role := fmt.Sprintf("map-%d", i+1)
		graph.To(role)
		handler := stream.Each(func(ctx context.Context, r stream.Record, out stream.Emitter) error {
			return do(ctx, r.Body, func(result []byte) error { return out.Emit(ctx, stream.Out{Body: result}) })
		})
		workers := cmp.Or(job.Workers, platform.AvailableCPUs())
		roles = append(roles, node.Role{Name: role, Capacity: workers, HandlerLoops: workers, Handler: handler})
		kinds = append(kinds, topology.Role{Name: role, Kind: topology.KindGo})
	}
	p := topology.Pipeline{Name: name}
	if p.Graph, err = graph.To("reduce").Graph(); err != nil {
		return run.Config{}, err
	}
	if job.Failed != nil {
		for i := range job.Maps {
			p.Graph.Edges = append(p.Graph.Edges, topology.Edge{From: fmt.Sprintf("map-%d", i+1), Port: topology.PortDead, To: "failures"})
		}
		roles = append(roles, node.Role{Name: "failures", Sink: sink.DeadLetters(func(role, reason string, line []byte) {
			job.Failed(role, reason, bytes.Clone(line))
		})})
		kinds = append(kinds, topology.Role{Name: "failures", Kind: topology.KindSink})
	}
	slices.SortFunc(kinds, func(a, b topology.Role) int { return strings.Compare(a.Name, b.Name) })
	p.Roles = kinds
	return run.Config{Pipeline: p, Node: node.Config{Roles: roles}}, nil
}
