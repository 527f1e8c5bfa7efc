package step

// interpretedMax is how many interpreted parts a step names. They go into each report of its node, and into one sentence.
const interpretedMax = 3

// Interpreted returns the first parts of the step's filters that are not compiled. Any goroutine may call it.
func (s *step) Interpreted() []string {
	filters, ok := s.cfg.fields.(interface{ Interpreted() []string })
	if !ok {
		return nil
	}
	parts := filters.Interpreted()
	return parts[:min(len(parts), interpretedMax)]
}
