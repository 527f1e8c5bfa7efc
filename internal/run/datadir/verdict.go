package datadir

// Whether a file can continue what earlier runs have left.

import (
	"cmp"
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"weir/internal/connector/kinds"
	"weir/internal/exitcode"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/runmonitor"
	"weir/node/api"
)

// PreviewResume says whether a file can continue in the directory of `run` or `up`. It changes nothing, and needs no lock.
func PreviewResume(path string, f *pipefile.File, on plan.Machine) (plan.CompareResult, error) {
	d := &Dir{Path: path}
	nodes := d.NodeIDs()
	if len(nodes) == 0 {
		return plan.CompareResult{}, exitcode.Errorf(exitcode.Usage, "--data-dir %s: neither weir run nor weir up has run there", path)
	}
	way := plan.RunMode{Place: plan.LocalProcesses, Machine: on, DataDir: true}
	if slices.Contains(nodes, RunNodeID) {
		way.Place = plan.SingleNode
	}
	if hasCaller(path) {
		way.Place = plan.RemoteCluster
	}
	d.plan = plan.New(f, way)
	for _, problem := range d.plan.ResumeProblems() {
		return plan.CompareResult{Refusal: problem.Text}, nil
	}
	left, err := d.load()
	if err != nil {
		return plan.CompareResult{}, err
	}
	d.plan = d.keepingCuts(left)
	return left.verdict(d.plan, unfinishedOf(d.plan)), nil
}

// IsResuming reports after BeginRun whether an earlier run of the same pipeline has used the directory.
func (d *Dir) IsResuming() bool {
	return d.Again && (d.left.Basis == nil || d.left.Basis.Pipeline == d.ours.Basis.Pipeline)
}

// load returns what the last run has left.
func (d *Dir) load() (left unfinished, err error) {
	text, err := os.ReadFile(d.unfinishedFile())
	if err == nil {
		err = json.Unmarshal(text, &left)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return left, exitcode.Errorf(exitcode.Disk, "--data-dir: read %s: %w", d.unfinishedFile(), err)
	}
	if left.Basis == nil && len(d.NodeIDs()) > 0 { // An earlier release has run here, and has not said how far each role has come.
		left.Used = d.plan.Roles()
		if !left.Open {
			left.Emitted = left.Used
		}
	}
	return left, nil
}

// verdict compares what a run has left with a run of p, which begins as ours.
func (u unfinished) verdict(p *plan.Plan, ours unfinished) plan.CompareResult {
	v := plan.CompareResult{Basis: *ours.Basis}
	why := u.hashesDiffer(ours)
	var was plan.Fingerprint
	if u.Basis != nil {
		was = *u.Basis
		v = plan.Compare(was, u.progress(), *ours.Basis)
		why = ""
	}
	v = v.CheckFraming(was, func(role string) string { return ours.Basis.Roles[role].Records })
	why = cmp.Or(why, u.doubles(p, ours), replacesFile(p, v.BeginFiles))
	if v.Refusal == "" && why != "" {
		return plan.CompareResult{Refusal: why + ", or start over with --from-start"}
	}
	return v
}

// replacesFile says which of these sinks has a file with text, and the remedy; "": none has.
func replacesFile(p *plan.Plan, sinks []string) string {
	for _, name := range sinks {
		path := kinds.SinkTraits(p.File().Roles[name].Sink).File
		if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() && info.Size() > 0 {
			return "role " + name + " would replace " + path + " with the results of only the new input: set append: true, move that file away"
		}
	}
	return ""
}

func (u unfinished) progress() plan.Progress {
	progress := plan.Progress{Used: u.Used, Emitted: u.Emitted, InFlight: slices.Collect(maps.Keys(u.Ways))}
	if u.Open {
		progress.Pending = u.Used
	}
	return progress
}

// hashesDiffer stands in for plan.Compare where a release without a Basis has left the directory. It returns "" if the run can continue.
func (u unfinished) hashesDiffer(ours unfinished) string {
	differs := u.Flow != "" && u.Flow != ours.Flow
	for end, way := range u.Ways {
		differs = differs || ours.Ways[end] != "" && ours.Ways[end] != way
	}
	switch {
	case u.Sums != "" && u.Sums != ours.Sums:
		return "it has partial sums of an aggregate that this file lacks: run the earlier file to its end"
	case differs:
		return "it has ended with records in flight, which another graph or step would deliver twice: " +
			"run the earlier file until it ends or you stop it with Ctrl-C"
	}
	return ""
}

// within returns those of the roles that are in the pipeline of the basis, if they were roles of the same pipeline.
func (u unfinished) within(b plan.Fingerprint, roles []string) []string {
	return slices.DeleteFunc(slices.Clone(roles), func(name string) bool {
		_, stays := b.Roles[name]
		return !stays || u.Basis != nil && u.Basis.Pipeline != b.Pipeline
	})
}

// reached returns the roles that have had lines, in earlier runs or in the one that has ended with this status.
func reached(p *plan.Plan, earlier []string, st api.Status) []string {
	pipeline := runmonitor.PipelineOf(st, p.File().Pipeline.Name)
	var roles []string
	for _, e := range st.Edges {
		if e.Pipeline == pipeline.Name && e.DeliveriesTotal > 0 {
			roles = append(roles, e.From, e.To)
		}
	}
	gainedNoState := func(name string) bool { return p.Kind(name).HasState() && slices.Contains(pipeline.FailingRoles, name) }
	roles = append(slices.DeleteFunc(roles, gainedNoState), earlier...)
	slices.Sort(roles)
	return slices.Compact(roles)
}

// relative returns a path as it is named from the folder of a pipeline file, if it is within that.
func relative(folder, path string) string {
	if rel, err := filepath.Rel(folder, path); err == nil && filepath.IsLocal(rel) {
		return rel
	}
	return path
}
