package jobs

import (
	"context"
	"errors"
	"fmt"
	"unicode/utf8"

	"weir/consensus"
	"weir/internal/base/jsonl"
	"weir/stream"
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
			return stream.Poison(errors.New("the result is no JSON, since it is not UTF-8" + jsonl.Hint(r.Body)))
		}
		values, ok := jsonl.Values(r.Body)
		if !ok {
			return stream.Poison(fmt.Errorf("the result is no JSON: %.80q%s", r.Body, jsonl.Hint(r.Body)))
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
