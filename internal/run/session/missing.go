package session

// maxExplainedCauses is how many of the most common causes of dead letters ExplainMissing examines.
const maxExplainedCauses = 5

// ExplainMissing returns advice about what other nodes have lacked in a run on a cluster. runErr is the result of that run, and
// may be nil. Call it while no node runs.
func (s *Session) ExplainMissing(runErr error) []string {
	var errors []string
	if runErr != nil {
		errors = append(errors, runErr.Error())
	}
	causes := s.CountCauses()
	for _, c := range causes[:min(len(causes), maxExplainedCauses)] {
		if f := s.Plan.File(); f.IsShippable(c.Role) {
			errors = append(errors, c.Cause)
		}
	}
	return s.Plan.File().ExplainMissing(errors)
}
