package plan

import "fmt"

// ResumeProblems returns an error for each role that keeps a run on a cluster from resuming in a data directory. The nodes of the cluster
// would have its state, and drop it with the run, while the taps would continue.
func (p *Plan) ResumeProblems() (problems []Problem) {
	if p.way.Place != RemoteCluster || !p.way.DataDir {
		return nil
	}
	for _, name := range p.DeclaredRoles() {
		if !p.Kind(p.StateOwner(name)).HasState() {
			continue
		}
		text := fmt.Sprintf("role %s has state, which a cluster drops at the end of a run with --join or --on, so --data-dir cannot resume it: "+
			"move it to a second pipeline that reads the results, or use weir apply --ship", name)
		problems = append(problems, Problem{Pos: p.file.Position(name), Severity: SeverityError, Role: name, Text: text})
	}
	return problems
}
