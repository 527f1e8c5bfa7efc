package step

import (
	"cmp"
	"context"
	"encoding/json"
	"hash/fnv"
	"io"

	"weir/internal/step/aggregate"
	"weir/stream"
)

// A Total is the reducer of an aggregate step, which runs in two phases. The first phase turns each record into partial
// results, and the Total merges those into the final rows once the input has ended.
type Total struct {
	// Format is a fingerprint of the settings on which the partial results depend: their JSON encoding.
	Format string
	// Reads is the compatibility check: it reports whether partial results stored under another Format can be reduced. They
	// can if only the window's allowed lateness or idle timeout differs.
	Reads func(format string) bool
	// AddUp is the reduce function. It merges partial results into rows, and spills the groups that do not fit in memory to
	// files in dir.
	AddUp func(ctx context.Context, partials io.Reader, rows io.Writer, dir string) error
	// AddUpWindows is the reduce function of a windowed aggregate. It works like AddUp, and also adds the time window of each
	// row to emitted, the set of windows whose rows this run or an earlier one has emitted.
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
	format, _ := json.Marshal(s.Aggregate) // A Spec always encodes successfully.
	reduceWindows := func(ctx context.Context, partials io.Reader, rows io.Writer, dir string, emitted *EmittedWindows) error {
		groupHash := fnv.New64a()
		return a.ReduceWindows(ctx, partials, rows, dir, func(group []byte, start, end int64) {
			groupHash.Reset()
			groupHash.Write(group)
			emitted.add(windowSpan{groupHash.Sum64(), start, end})
		})
	}
	isCompatible := func(format string) bool {
		var previous aggregate.Spec
		windowed := json.Unmarshal([]byte(format), &previous) == nil && previous.Window != nil && s.Aggregate.Window != nil
		return windowed && StateFormat(&Settings{Aggregate: &previous}) == StateFormat(s)
	}
	return Total{Format: string(format), Reads: isCompatible, AddUp: a.Reduce, AddUpWindows: reduceWindows}, nil
}
