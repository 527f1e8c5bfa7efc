package spec

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"weir/internal/base/keys"
	"weir/topology"
)

const (
	// batchWaitDefault is short enough for a client that waits for its answer.
	batchWaitDefault = 50 * time.Millisecond
	// batchWaitMax is well below the 30 s of silence after which a drain gives up. The last batch of an input waits so long too.
	batchWaitMax = 10 * time.Second
	// batchRequestsDefault is how many batches an endpoint gets at once. That keeps a model busy, and the last one does not time out in line.
	batchRequestsDefault = 4
)

// batchType reads the key batch. A node must be able to hold a record for each line.
var batchType = keys.Object[Batch]{
	Keys: func(b *Batch) keys.Set {
		return keys.Set{
			"lines": keys.Count(capacityMax).Into(&b.Lines, "The most lines of a batch."),
			"wait":  keys.Duration(batchWaitMax).Into(&b.Wait, "How long a line waits for its batch to fill (default: 50ms)."),
		}
	},
	Default: Batch{Wait: batchWaitDefault},
	Needs:   []string{"lines"},
	Example: "{lines: 256, wait: 50ms}",
}.Type()

// Requests returns how many requests a node of an http role makes at once.
func (r Role) Requests() int {
	if r.Batch != nil {
		return cmp.Or(r.Capacity, batchRequestsDefault)
	}
	return cmp.Or(r.Capacity, requestsDefault)
}

// lintBatch returns why a role that has batch could not get batches.
func (f *flow) lintBatch(name string) []string {
	r := f.Roles[name]
	refuse := func(format string, args ...any) []string {
		return []string{"has batch, but " + fmt.Sprintf(format, args...)}
	}
	switch {
	case r.Batch == nil:
	case r.HTTP == nil && r.Mode != topology.KindLine && r.Mode != topology.KindFrame:
		return refuse("only a program that stays gets batches: set mode: line or mode: frame")
	case r.Order:
		return refuse("an ordered role gets one record at a time: move order to the next role")
	case r.Merge != nil:
		return refuse("the parts of a merge are no lines: merge in a role before it")
	case r.Attempts == 1:
		return refuse("the lines of a failed batch are sent again: allow at least 2 attempts")
	case r.HTTP == nil && r.Capacity > 0 && r.Capacity < r.Batch.Lines:
		return refuse("its capacity of %d records cannot fill %d lines: leave capacity out", r.Capacity, r.Batch.Lines)
	case r.HTTP == nil:
	case strings.Contains(string(r.HTTP.URL), "{json:"):
		return refuse("a URL with fields needs a request for each line: leave batch out")
	case strings.EqualFold(r.HTTP.Method, "GET"), strings.EqualFold(r.HTTP.Method, "HEAD"):
		return refuse("%s sends no body: use POST", r.HTTP.Method)
	case f.filesFrom(name) != "":
		return refuse("it gets whole files from role %s: leave batch out", f.filesFrom(name))
	}
	return nil
}
