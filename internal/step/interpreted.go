package step

// maxInterpretedParts limits the result of Interpreted. The parts are included in every status report of the node,
// and are printed in a single sentence.
const maxInterpretedParts = 3

// Interpreted returns the first few parts of the step's jq filters that run in the interpreter because they could not
// be compiled. It is safe for concurrent use.
func (s *stepHandler) Interpreted() []string {
	filters, ok := s.cfg.fieldCounter.(interface{ Interpreted() []string })
	if !ok {
		return nil
	}
	parts := filters.Interpreted()
	return parts[:min(len(parts), maxInterpretedParts)]
}
