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

// A Total is the second half of a step with the trait Sums.
type Total struct {
	// Format names the settings on which the partial sums depend.
	Format string
	// Reads reports whether partial sums of another Format are the same, since only late or idle differ.
	Reads func(format string) bool
	// AddUp makes rows of partial sums. What does not fit into memory goes to files in dir.
	AddUp func(ctx context.Context, partials io.Reader, rows io.Writer, dir string) error
	// AddUpWindows is AddUp for a step with a window. It adds the windows of the rows to those of earlier results.
	AddUpWindows func(ctx context.Context, partials io.Reader, rows io.Writer, dir string, to *EmittedWindows) error
}

// NewTotal compiles the second half of a step. A row may have recordMax bytes; 0 = stream.RecordBytesMax.
func NewTotal(s *Settings, recordMax int) (Total, error) {
	a, err := aggregate.Compile(*s.Aggregate)
	if err != nil {
		return Total{}, err
	}
	a.SetMaxRowBytes(cmp.Or(recordMax, stream.RecordBytesMax))
	format, _ := json.Marshal(s.Aggregate) // Texts can be encoded.
	windows := func(ctx context.Context, partials io.Reader, rows io.Writer, dir string, to *EmittedWindows) error {
		name := fnv.New64a()
		return a.ReduceWindows(ctx, partials, rows, dir, func(group []byte, start, end int64) {
			name.Reset()
			name.Write(group)
			to.add(span{name.Sum64(), start, end})
		})
	}
	reads := func(format string) bool {
		var was aggregate.Spec
		windowed := json.Unmarshal([]byte(format), &was) == nil && was.Window != nil && s.Aggregate.Window != nil
		return windowed && StateFormat(&Settings{Aggregate: &was}) == StateFormat(s)
	}
	return Total{Format: string(format), Reads: reads, AddUp: a.Reduce, AddUpWindows: windows}, nil
}
