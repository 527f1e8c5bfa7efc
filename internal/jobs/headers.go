package jobs

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"weir/consensus/state"
	"weir/stream"
)

// JobHeaderHook returns a hook that keeps a role's outputs tied to their job. A job is a document that a client has
// submitted, and whose result the pipeline's sink stores. Every record that derives from it identifies the job in its
// headers, which are name-value pairs like those of a Kafka message. A role's program may set other headers on its
// outputs, so the hook adds the job's headers again.
//
// The hook receives the input record, the headers of an output, and the time at which processing started. It returns
// those headers with two additions:
//
//   - the input's job headers, which are "weir-job" (HeaderJob, the job's ID) and all whose names start with that;
//   - a timing header for this role, with the value "NODE START_MS DURATION_MS".
//
// The sink later stores the timings in the job's status. Records that belong to no job are left unchanged.
func JobHeaderHook(role, node string) func(*stream.Record, map[string]string, time.Time) map[string]string {
	return func(input *stream.Record, header map[string]string, start time.Time) map[string]string {
		result := make(map[string]string, len(header)+1)
		maps.Copy(result, header)
		// The input of a merge holds the record from each branch in Parts, and their job headers are copied too. Limiting the
		// slice's capacity makes append copy it.
		for _, r := range append(input.Parts[:len(input.Parts):len(input.Parts)], *input) {
			for name, value := range r.Header {
				if strings.HasPrefix(name, HeaderJob) {
					result[name] = value
				}
			}
		}
		if result[HeaderJob] == "" {
			return header
		}
		result[headerTimingPrefix+role] = fmt.Sprint(node, " ", start.UnixMilli(), " ", time.Since(start).Milliseconds())
		trimTimingHeaders(result)
		return result
	}
}

// maxHeaders and maxHeaderBytes mirror the limits on the headers of an output record (stream.Out).
const maxHeaders, maxHeaderBytes = 32, 4 << 10

// trimTimingHeaders drops the oldest timing headers until the headers are within the limits. The caller of the hook
// discards a result that exceeds them, so the output would otherwise lose the headers that identify its job.
func trimTimingHeaders(header map[string]string) {
	fits := func() bool {
		bytes := 0
		for name, value := range header {
			bytes += len(name) + len(value)
		}
		return len(header) <= maxHeaders && bytes <= maxHeaderBytes
	}
	if fits() {
		return
	}
	for timings := parseTimings(&stream.Record{Out: stream.Out{Header: header}}); len(timings) > 0 && !fits(); timings = timings[1:] {
		delete(header, headerTimingPrefix+timings[0].Role)
	}
}

// parseTimings decodes the timing headers of a record, ordered by their start times. Each result says which role
// processed the record, on which node, when and for how long.
func parseTimings(r *stream.Record) (timings []state.JobStep) {
	for name, value := range r.Header {
		role, ok := strings.CutPrefix(name, headerTimingPrefix)
		if !ok {
			continue
		}
		node, times, _ := strings.Cut(value, " ")
		start, took, _ := strings.Cut(times, " ")
		startMS, startErr := strconv.ParseInt(start, 10, 64)
		tookMS, tookErr := strconv.ParseInt(took, 10, 64)
		if startErr == nil && tookErr == nil {
			timings = append(timings, state.JobStep{Role: role, Node: node, StartMS: startMS, TookMS: tookMS})
		}
	}
	slices.SortFunc(timings, func(a, b state.JobStep) int {
		return cmp.Or(cmp.Compare(a.StartMS, b.StartMS), cmp.Compare(a.Role, b.Role))
	})
	return timings
}
