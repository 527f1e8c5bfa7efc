package jobs

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"weir/consensus"
	"weir/stream"
)

// Stamp returns what has the records that a role makes for a job belong to the job, whatever headers its program gives them. It adds
// when the role made them.
func Stamp(role, node string) func(*stream.Record, map[string]string, time.Time) map[string]string {
	return func(of *stream.Record, header map[string]string, began time.Time) map[string]string {
		stamped := make(map[string]string, len(header)+1)
		maps.Copy(stamped, header)
		for _, r := range append(of.Parts[:len(of.Parts):len(of.Parts)], *of) {
			for name, value := range r.Header {
				if strings.HasPrefix(name, HeaderJob) {
					stamped[name] = value
				}
			}
		}
		if stamped[HeaderJob] == "" {
			return header
		}
		stamped[headerStep+role] = fmt.Sprint(node, " ", began.UnixMilli(), " ", time.Since(began).Milliseconds())
		dropSteps(stamped)
		return stamped
	}
}

// headersMax and headerBytesMax are the limits of stream.Out.
const headersMax, headerBytesMax = 32, 4 << 10

// dropSteps drops the oldest steps until the headers fit into a record. Otherwise the record would lose all headers of its job.
func dropSteps(header map[string]string) {
	fits := func() bool {
		bytes := 0
		for name, value := range header {
			bytes += len(name) + len(value)
		}
		return len(header) <= headersMax && bytes <= headerBytesMax
	}
	if fits() {
		return
	}
	for steps := stepsOf(&stream.Record{Out: stream.Out{Header: header}}); len(steps) > 0 && !fits(); steps = steps[1:] {
		delete(header, headerStep+steps[0].Role)
	}
}

// stepsOf returns the steps of a record in the order in which they began.
func stepsOf(r *stream.Record) (steps []consensus.JobStep) {
	for name, value := range r.Header {
		role, ok := strings.CutPrefix(name, headerStep)
		if !ok {
			continue
		}
		node, times, _ := strings.Cut(value, " ")
		start, took, _ := strings.Cut(times, " ")
		startMS, startErr := strconv.ParseInt(start, 10, 64)
		tookMS, tookErr := strconv.ParseInt(took, 10, 64)
		if startErr == nil && tookErr == nil {
			steps = append(steps, consensus.JobStep{Role: role, Node: node, StartMS: startMS, TookMS: tookMS})
		}
	}
	slices.SortFunc(steps, func(a, b consensus.JobStep) int {
		return cmp.Or(cmp.Compare(a.StartMS, b.StartMS), cmp.Compare(a.Role, b.Role))
	})
	return steps
}
