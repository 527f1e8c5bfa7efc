package datadir

// This file decides whether a run can take over the positions of another subcommand. Record IDs depend on the names of the
// nodes, which differ between subcommands, so sinks cannot recognize a record that is read again after such a change.

import (
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"weir/internal/base/glob"
	"weir/internal/cluster/callerdir"
	"weir/internal/connector/kinds"
	"weir/internal/plan"
)

// subcommandByTarget names the subcommand that runs a pipeline on each execution target.
var subcommandByTarget = map[plan.ExecutionTarget]string{
	plan.SingleNode: "weir run", plan.LocalProcesses: "weir up", plan.RemoteCluster: "weir run with --join or --on",
}

// targetOfNode returns the execution target that has a node with the given ID.
func targetOfNode(id string) plan.ExecutionTarget {
	switch id {
	case RunNodeID:
		return plan.SingleNode
	case callerdir.NodeName:
		return plan.RemoteCluster
	}
	return plan.LocalProcesses
}

// otherTarget returns the execution target of the directory's nodes, if some do not belong to that of this run.
func (d *Dir) otherTarget() (_ plan.ExecutionTarget, found bool) {
	for _, id := range d.NodeIDs() {
		if target := targetOfNode(id); target != d.plan.RunMode().Place {
			return target, true
		}
	}
	return 0, false
}

// CommandChangeObstacle explains why this run cannot continue from the positions that another subcommand has left, and
// names that subcommand. It returns "" if it can, or if the subcommand is the same.
func (d *Dir) CommandChangeObstacle() string {
	earlier, changed := d.otherTarget()
	if !changed {
		return ""
	}
	prev, _ := d.loadResumeState() // BeginRun reports the error.
	reason := d.storedObstacle(prev)
	for _, role := range d.plan.Roles() {
		if why := d.roleObstacle(role, prev, earlier); reason == "" && why != "" {
			reason = "role " + d.plan.File().DeclaredName(role) + " " + why
		}
	}
	if reason == "" {
		return ""
	}
	return "the positions of " + subcommandByTarget[earlier] + " cannot be transferred to another command, because " + reason +
		": finish with " + subcommandByTarget[earlier]
}

// storedObstacle returns the reason why what the earlier runs have stored cannot be transferred, or "".
func (d *Dir) storedObstacle(prev resumeState) string {
	state, name := d.newestClusterState(), d.plan.Pipeline().Name
	logged, _ := state.Pipeline(name)
	switch {
	case prev.PlanFingerprint == nil:
		return "the last run has not recorded its pipeline"
	case prev.hasRecordsInFlight():
		return "the last run has left records in flight"
	case logged.Failed != nil && prev.Stored: // The log of a failed pipeline may lack the last checkpoints.
		return "the last run has failed"
	case prev.PlanFingerprint.Pipeline != name || len(state.Pipelines) > 1 || len(glob.FindIn(filepath.Dir(d.positionsPath(callerdir.NodeName)), "*.json")) > 1:
		return "the directory also holds another pipeline"
	case len(glob.FindIn(d.Path, "*/uploads/*")) > 0:
		return "a node holds the list of the objects that a sink has uploaded"
	}
	for _, role := range slices.Sorted(maps.Keys(prev.PlanFingerprint.Roles)) {
		switch kind := prev.PlanFingerprint.Roles[role].Kind; {
		case kind.HasState():
			return "role " + d.plan.File().DeclaredName(role) + " has state"
		case (kind == plan.KindTap || kind == plan.KindSink) && slices.Contains(d.NodeIDs(), role+"-2"):
			return "role " + role + " has had several nodes"
		}
	}
	return ""
}

// roleObstacle returns the reason why a tap or sink of this run cannot continue the work of the earlier target, or "".
func (d *Dir) roleObstacle(name string, prev resumeState, earlier plan.ExecutionTarget) string {
	role := d.plan.File().Roles[name]
	tap, sink := kinds.TapTraits(role.Tap), kinds.SinkTraits(role.Sink)
	seeks := tap.File != "" || len(tap.Globs)+len(tap.Objects)+len(tap.Topics)+len(tap.TopicPatterns) > 0
	switch {
	case role.Tap == nil && role.Sink == nil:
	case role.Nodes > 1:
		return "has several nodes"
	case strings.Contains(sink.File+sink.Directory+sink.Database+sink.Objects, "{node}"):
		return "names its output after its node"
	case tap.Jobs != nil:
		return "keeps its jobs in the log of the nodes"
	case len(tap.Objects) > 0 && (earlier == plan.LocalProcesses || d.plan.RunMode().Place == plan.LocalProcesses):
		return "divides its objects differently under weir up"
	// Such a tap may find its position by forming the earlier blocks again, whose sizes are stored by record ID.
	case prev.Open && tap.Resumes && !seeks:
		return "has stopped in the middle of its input"
	case prev.Open && role.Tap != nil && d.planWithPreviousFraming(prev).File().Roles[name].Records != role.Records:
		return "would now split its input into other records"
	}
	return ""
}
