package tableslice

// A Result is what a function has made of some rows of a slice.
type Result struct {
	// File is a Parquet file with one row group. With Merges, it has only the columns that are new or have changed, and is
	// empty if there are none. A file without rows only states the columns of the output.
	File []byte
	// Sources has for each row the index of the input row from which it comes, in ascending order, and possibly repeated. It is
	// nil if that is unknown, which excludes Merges.
	Sources []int32
	Merges  bool
}

// An Output is a slice that descends from another.
type Output struct {
	Body []byte
	Info Info
	// IsNumbered is false if a function has made rows of unknown origin. Info.FirstRow is then that of the tap's slice.
	IsNumbered bool
}

// A Source is the input of a function. It copies its own columns into the outputs, so that they keep the types and values that
// pyarrow would change, and need not be encoded again.
type Source interface {
	// Body returns the slice as the function should get it. A named index of pandas is always a column there.
	Body() []byte
	// Derive returns the slices for a result: one, unless that would be too large.
	Derive(Result) ([]Output, error)
	// Separate returns a slice for each of some rows, which must be in ascending order.
	Separate(rows []int32) ([]Output, error)
}
