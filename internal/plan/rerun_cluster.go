package plan

import "fmt"

// ResumeProblems returns an error for each role that prevents a run on a cluster (--join or --on) from resuming from a
// data directory. These are the roles with state: the cluster's nodes hold that state and discard it when the run ends,
// while the taps would continue from their stored positions.
func (p *Plan) ResumeProblems() (problems []Problem) {
	if p.runMode.Place != RemoteCluster || !p.runMode.DataDir {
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
