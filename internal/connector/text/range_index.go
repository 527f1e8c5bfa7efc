package text

// RangeIndexUse says what a tap does with a named index of pandas that only the metadata of a Parquet file has.
type RangeIndexUse int

const (
	DropRangeIndex RangeIndexUse = iota // unless Config.Columns names it
	ReadRangeIndex
	RejectRangeIndex // stop, and let the user choose one of the others
)

// WithRangeIndex returns a copy of c with that use.
func WithRangeIndex(c Config, use RangeIndexUse) Config {
	c.rangeIndex = use
	return c
}

// RangeIndexUseOf returns the value that was passed to WithRangeIndex.
func RangeIndexUseOf(c Config) RangeIndexUse { return c.rangeIndex }
