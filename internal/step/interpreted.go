package step

// maxInterpretedExprs limits the result of Interpreted. The subexpressions are included in every status report of the
// node, and are printed in a single sentence.
const maxInterpretedExprs = 3

// Interpreted returns the first few subexpressions of the step's jq filters that could not be compiled, and so run in
// the slower jq interpreter. It is safe for concurrent use.
func (s *stepHandler) Interpreted() []string {
	// fieldCounter, the counter of missing fields, is implemented by the step's compiled filters.
	filters, ok := s.cfg.fieldCounter.(interface{ Interpreted() []string })
	if !ok {
		return nil
	}
	exprs := filters.Interpreted()
	return exprs[:min(len(exprs), maxInterpretedExprs)]
}
