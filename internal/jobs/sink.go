package jobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"unicode/utf8"

	"weir/consensus"
	"weir/internal/base/jsonl"
	"weir/stream"
	"weir/topology"
)

// idStride is how far apart the IDs of the results of one record are. It is 2^64 over the golden ratio, so they are far from the IDs
// of other records too.
const idStride = 0x9e3779b97f4a7c15

// Sink brings results to the log.
type Sink struct {
	log      Log
	pipeline string
}

// In returns the sink as it gets the results of a pipeline. The zero value only says that a role is such a sink.
func (*Sink) In(log Log, pipeline string) *Sink { return &Sink{log, pipeline} }

// Load returns nothing: the log knows a result that comes again.
func (s *Sink) Load(context.Context, uint64) ([]byte, error) { return nil, nil }

// Write returns when the results are committed. Each JSON value of a record is a result. A record with anything else, or one that is
// too large, is a Poison.
func (s *Sink) Write(ctx context.Context, rs []stream.Record, _ stream.Seen) error {
	var news []consensus.News
	for _, r := range rs {
		number := NumberOf(&r)
		switch {
		case number == 0:
			return stream.Poison(errors.New("the record is of no job: hand on the headers of the record that it comes from"))
		case len(r.Body) > consensus.JobBytesMax:
			return stream.Poison(fmt.Errorf("the result has %d bytes, at most %d are allowed: keep it in a file or a store, and give its place",
				len(r.Body), consensus.JobBytesMax))
		case !utf8.Valid(r.Body):
			return stream.Poison(errors.New("the result is no JSON, since it is not UTF-8" + jsonl.ErrorHint(r.Body)))
		}
		values, ok := jsonl.Values(r.Body)
		if !ok {
			return stream.Poison(fmt.Errorf("the result is no JSON: %.80q%s", r.Body, jsonl.ErrorHint(r.Body)))
		}
		steps, role := stepsOf(&r), ""
		if len(steps) > 0 {
			role = steps[len(steps)-1].Role
		}
		first := len(news)
		for i, value := range values {
			news = append(news, consensus.News{Number: number, Result: &consensus.JobResult{ID: r.ID.Path + uint64(i)*idStride, Body: value, Role: role}})
		}
		if len(values) == 0 {
			news = append(news, consensus.News{Number: number})
		}
		news[first].Steps = steps
	}
	return tell(ctx, s.log, s.pipeline, news)
}

// Close does nothing.
func (s *Sink) Close() error { return nil }

// numberByID returns the number of a record's job by the ID of its root; 0: it is of none. The tap makes one root for each number. A merge
// that got nothing from any branch has no headers, but this ID.
func numberByID(p consensus.Pipeline, id stream.ID) uint64 {
	for _, r := range p.Whole().Roles {
		if r.Jobs == nil || id.Source != stream.SourceID(p.Name, r.Name, partition) {
			continue
		}
		if c, known := p.Claim(r.Name, partition); known && c.Gen != id.Gen && p.Jobs.Base() > 0 {
			return p.Jobs.Base() // the record is of an earlier series, and no job has this number
		}
		return p.Jobs.Base() + id.Seq + 1
	}
	return 0
}

// Failed returns a function that keeps dead letters as next does, and notes the failure of their jobs. Without next, or without a node
// that has a disk, the failure is all that is kept. Nothing is kept of a job that has ended.
func Failed(log Log, node string, next func(context.Context, stream.Letter) error) func(context.Context, stream.Letter) error {
	return func(ctx context.Context, l stream.Letter) error {
		p, _ := log.State().Pipeline(l.Pipeline)
		number := cmp.Or(NumberOf(&l.Record), numberByID(p, l.Record.ID))
		if number == 0 && next == nil {
			return fmt.Errorf("%s, and nobody keeps dead letters", l.Reason)
		}
		if over(p.Jobs, number) {
			return nil
		}
		if number > 0 {
			f := consensus.JobFailure{Role: l.Role, Node: node, Attempts: l.Record.Attempt, Reason: cut(l.Reason), Stderr: cut(l.Stderr)}
			if err := tell(ctx, log, l.Pipeline, []consensus.News{{Number: number, Failure: &f, Steps: stepsOf(&l.Record)}}); err != nil {
				return err
			}
		}
		if next == nil || number > 0 && !slices.ContainsFunc(log.State().Roster, func(n topology.Node) bool { return n.Disk }) {
			return nil
		}
		return next(ctx, l)
	}
}

// cut returns the end of a text, which says most.
func cut(text string) string { return text[max(0, len(text)-reasonMax):] }

// reasonMax is how many bytes of a reason the log keeps, and of what a program wrote to stderr.
const reasonMax = 2 << 10
