package step

import (
	"cmp"
	"context"
	"encoding/json"
	"hash/fnv"
	"io"

	"weir/internal/base/stablejson"
	"weir/internal/step/aggregate"
	"weir/stream"
)

// A Total computes the final rows of an aggregate step, which runs in two phases like MapReduce. The first phase turns each
// record into partial results, which are stored. The Total is the reduce phase: it merges them once the input has ended.
type Total struct {
	// Format is the JSON encoding of the aggregate's settings. It is stored with the partial results, which depend on them.
	Format string
	// Reads reports whether this Total can read partial results that were stored under another Format. It can if the formats
	// differ only in the window's settings "late" and "idle", which merely say how long to wait for more lines.
	Reads func(format string) bool
	// AddUp merges partial results into rows. It spills the groups that do not fit in memory to files in dir.
	AddUp func(ctx context.Context, partials io.Reader, rows io.Writer, dir string) error
	// AddUpWindows is like AddUp, for an aggregate over time windows. It also adds the window of each row to emitted. That set
	// is kept across runs, so that weir can warn if a second run emits rows for a window that an earlier run has emitted.
	AddUpWindows func(ctx context.Context, partials io.Reader, rows io.Writer, dir string, emitted *EmittedWindows) error
}

// NewTotal compiles the reduce phase of an aggregate step. recordMax is the maximum size of a row in bytes; zero means
// stream.RecordBytesMax.
func NewTotal(s *Settings, recordMax int) (Total, error) {
	a, err := aggregate.Compile(*s.Aggregate)
	if err != nil {
		return Total{}, err
	}
	a.SetMaxRowBytes(cmp.Or(recordMax, stream.RecordBytesMax))
	format, _ := stablejson.Marshal(s.Aggregate) // A Spec always encodes successfully.
	reduceWindows := func(ctx context.Context, partials io.Reader, rows io.Writer, dir string, emitted *EmittedWindows) error {
		groupHash := fnv.New64a()
		return a.ReduceWindows(ctx, partials, rows, dir, func(group []byte, start, end int64) {
			groupHash.Reset()
			groupHash.Write(group)
			emitted.add(windowSpan{groupHash.Sum64(), start, end})
		})
	}
	isCompatible := func(storedFormat string) bool {
		var previous aggregate.Spec
		windowed := json.Unmarshal([]byte(storedFormat), &previous) == nil && previous.Window != nil && s.Aggregate.Window != nil
		// StateFormat encodes only the settings on which stored state depends, which excludes "late" and "idle".
		return windowed && StateFormat(&Settings{Aggregate: &previous}) == StateFormat(s)
	}
	return Total{Format: string(format), Reads: isCompatible, AddUp: a.Reduce, AddUpWindows: reduceWindows}, nil
}
