package datadir

// This file stores what a run needs from when it begins to replace an output until it has published it. The session carries out
// the steps, which internal/run/session/rebuild.go lists.

import (
	"cmp"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"weir/consensus/state"
	"weir/internal/assemble"
	"weir/internal/base/atomicfile"
	"weir/internal/base/glob"
	"weir/internal/connector"
	"weir/internal/connector/file/publish"
	"weir/internal/connector/kinds"
	"weir/internal/failure/exitcode"
	"weir/internal/failure/reasoncode"
	"weir/internal/plan/rerun"
)

const (
	// publishedDir holds a copy of the read histories from which the published output was made, since the reset deletes them.
	publishedDir = "weir-published"
	// publishedProgressFile is the publishedProgress in publishedDir.
	publishedProgressFile = "progress.json"
	// publicationFile holds the write.Publication while it is applied.
	publicationFile = "weir-publication"
	// LoadCheckDir is the temporary data directory of the run that loads the functions before an update starts over.
	LoadCheckDir = "weir-load-check"
)

// A RebuildCause says why a run replaces an output. The values are stored.
type RebuildCause string

const (
	UpdateStartsOver RebuildCause = ""
	FromStart        RebuildCause = "from-start"
	// FirstRun also stands for a run without a data directory. Nothing is known about how the old output was made.
	FirstRun RebuildCause = "first-run"
)

// A Rebuild is the replacement of an output that has not been published yet.
type Rebuild struct {
	Cause RebuildCause `json:"cause,omitempty"`
	// DeadLines has the number of lines that the published output lacks, by the role in which they have failed.
	DeadLines map[string]uint64 `json:"dead_lines,omitempty"`
	// Folder is the directory of the pipeline file when the Rebuild was stored.
	Folder string `json:"folder,omitempty"`
	// Staged has the name templates of the file sinks that write to hidden directories. KeepsCopies has those among them whose published files must be kept.
	Staged      []string `json:"staged,omitempty"`
	KeepsCopies []string `json:"keeps_copies,omitempty"`
	// Nodes has the nodes that have written each of the published outputs, since a reset deletes their directories.
	Nodes map[string][]string `json:"nodes,omitempty"`
	// Pipeline is the name under which the pipeline has written the published output.
	Pipeline string `json:"pipeline,omitempty"`
	// HasAllFailed is set once every line has become a dead letter. Later input alone must not replace the published output.
	HasAllFailed bool `json:"has_all_failed,omitempty"`
}

// followMove renames the outputs in r that have moved together with the pipeline file.
func (d *Dir) followMove(r *Rebuild) {
	folder := d.plan.File().Dir
	if r == nil || r.Folder == folder {
		return
	}
	for i, old := range r.Staged {
		rel, _ := filepath.Rel(r.Folder, old) // Both paths are absolute.
		moved := filepath.Join(folder, rel)
		if !slices.ContainsFunc(d.plan.Roles(), func(name string) bool { return d.OutputName(name) == moved }) {
			continue
		}
		if k := slices.Index(r.KeepsCopies, old); k >= 0 {
			r.KeepsCopies[k] = moved
		}
		r.Staged[i], r.Nodes[moved] = moved, r.Nodes[old]
	}
	r.Folder = folder
}

// publishedProgress is the progress of the last run before a Rebuild.
type publishedProgress struct {
	PlanFingerprint rerun.Fingerprint `json:"basis"`
	Claims          []state.Claim     `json:"claims"`
}

// OutputName returns how a Rebuild names the output of a file sink.
func (d *Dir) OutputName(sink string) string { return filepath.Clean(d.plan.Traits(sink).Sink.File) }

// StagedSinks returns the sinks of the plan whose output r builds in a hidden directory. r may be nil.
func (d *Dir) StagedSinks(r *Rebuild) []string {
	return slices.DeleteFunc(slices.Clone(d.plan.Roles()), func(name string) bool {
		isRewritten := kinds.SinkUpdate(d.plan.File().Roles[name].Sink) == connector.OutputRewritten
		return r == nil || !isRewritten || !slices.Contains(r.Staged, d.OutputName(name))
	})
}

// HasProgress reports whether some role may have processed a line since the last reset.
func (d *Dir) HasProgress() bool {
	prev, err := d.loadResumeState()
	return err != nil || len(prev.Used) > 0
}

// hasFinishedWell reports whether the last run has read all input, and has results for it. The read histories then tell which
// input a further start over would lack.
func (d *Dir) hasFinishedWell() bool {
	prev, err := d.loadResumeState()
	return err == nil && len(prev.Used) > 0 && !prev.Open && !prev.AllFailed && !d.ResetPending()
}

// SavePublishedProgress copies what the taps have read, before a reset deletes it.
func (d *Dir) SavePublishedProgress() error {
	if d.Path == "" {
		return nil
	}
	prev, _ := d.loadResumeState() // Without it, the verdict has already found the input unverified.
	basis := *cmp.Or(prev.PlanFingerprint, new(rerun.Fingerprint))
	stored, _, _ := d.loadProgress(cmp.Or(basis.Pipeline, d.plan.File().Pipeline.Name))
	basis.Pipeline = stored.Pipeline
	dir := filepath.Join(d.Path, publishedDir)
	err := cmp.Or(os.RemoveAll(dir), os.Mkdir(dir, 0o700))
	for _, histories := range glob.FindIn(d.Path, "*/"+connector.ReadHistories.Name) {
		node := filepath.Base(filepath.Dir(histories))
		err = cmp.Or(err, os.CopyFS(filepath.Join(dir, node, connector.ReadHistories.Name), os.DirFS(histories)))
	}
	text, _ := json.Marshal(publishedProgress{basis, stored.Claims}) // cannot fail for these types
	if err = cmp.Or(err, atomicfile.Replace(filepath.Join(dir, publishedProgressFile), text, true)); err != nil {
		return exitcode.Errorf(exitcode.Disk, "--data-dir: %w", err)
	}
	return nil
}

// InspectPublishedInput compares the input from which the published output was made with the present, by tap. The result is nil
// unless a start over is pending.
func (d *Dir) InspectPublishedInput() (map[string]connector.Inspection, error) {
	pending, err := d.PendingUpdate()
	if err != nil || pending.Rebuild == nil || pending.Rebuild.Cause == FirstRun {
		return nil, err
	}
	var progress publishedProgress
	dir := filepath.Join(d.Path, publishedDir)
	text, err := os.ReadFile(filepath.Join(dir, publishedProgressFile))
	if err = cmp.Or(err, json.Unmarshal(text, &progress)); err != nil {
		return nil, reasoncode.Wrap(reasoncode.NeedsFromStart, exitcode.Errorf(exitcode.Disk,
			"--data-dir: cannot tell from which input the output was made (%w): start over with --from-start", err))
	}
	facts := rerun.Facts{Request: rerun.Request{Update: true}, Old: progress.PlanFingerprint, New: rerun.FingerprintOf(d.plan)}
	stored := assemble.StoredProgress{Pipeline: progress.PlanFingerprint.Pipeline, Claims: progress.Claims, NodeDirs: glob.FindIn(dir, "*")}
	inspections := make(map[string]connector.Inspection)
	for _, name := range d.plan.Roles() {
		if kinds.TapUpdate(d.plan.File().Roles[name].Tap) == connector.InputCompared {
			inspections[name] = d.inspectRole(facts, name, stored, false)
		}
	}
	return inspections, nil
}

// Publish stores p, applies it, and ends the Rebuild.
func (d *Dir) Publish(p publish.Publication) error {
	if err := p.Store(filepath.Join(d.Path, publicationFile), d.plan.File().Dir); err != nil {
		return publish.WithRemedy(err)
	}
	return d.FinishPublication()
}

// FinishPublication applies the stored publication, if there is one, and ends the Rebuild. The directory must be locked.
func (d *Dir) FinishPublication() error {
	p, err := publish.LoadPublication(filepath.Join(d.Path, publicationFile), d.plan.File().Dir)
	if d.Path == "" || errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	pending, pendingErr := d.PendingUpdate()
	if pendingErr != nil {
		return pendingErr
	}
	if pending.Rebuild != nil { // Otherwise all steps are done.
		if err == nil {
			err = p.Apply()
		}
		if err != nil {
			return publish.WithRemedy(err)
		}
	}
	pending.Rebuild = nil
	if err := d.SavePendingUpdate(pending); err != nil {
		return err
	}
	return cmp.Or(d.RemoveRebuildFiles(), publish.WithRemedy(p.RemoveStaging()))
}

// AbandonPublication forgets the stored publication, and removes its new files. The Rebuild must then begin again.
func (d *Dir) AbandonPublication() error {
	p, _ := publish.LoadPublication(filepath.Join(d.Path, publicationFile), d.plan.File().Dir) // A damaged one names no files.
	if err := p.RemoveStaging(); err != nil {
		return publish.WithRemedy(err)
	}
	return removeMatching(d.Path, []string{publicationFile})
}

// RemoveRebuildFiles deletes the files of a Rebuild that has ended.
func (d *Dir) RemoveRebuildFiles() error {
	if d.Path == "" {
		return nil
	}
	return removeMatching(d.Path, []string{publicationFile, publishedDir})
}
