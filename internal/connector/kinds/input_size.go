package kinds

// InputSize returns how many bytes a tap will read. It returns 0 if the tap is unbounded or the size is unknown, as for
// compressed files and CSV.
func InputSize(t *Tap) int64 {
	if traits := TapTraits(t); traits.Size != nil && !traits.Endless && !t.CSV && t.Events == nil && t.JSON == "" {
		return traits.Size()
	}
	return 0
}
