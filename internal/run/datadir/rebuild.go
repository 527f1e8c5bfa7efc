package datadir

// This file stores what a run needs from when it begins to replace an output until it has published it. The session carries out
// the steps, which internal/plan/rerun/rebuild.go lists.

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

// followMove renames the outputs in r that have moved together with the pipeline file.
func (d *Dir) followMove(r *rerun.Rebuild) {
	folder := d.plan.File().Dir
	if r == nil || r.Folder == folder {
		return
	}
	for i, old := range r.Staged {
		rel, _ := filepath.Rel(r.Folder, old) // Both paths are absolute.
		moved := filepath.Join(folder, rel)
		if !slices.ContainsFunc(d.plan.Roles(), func(name string) bool { return rerun.OutputName(d.plan, name) == moved }) {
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
	// IsIncomplete is set if some of the progress was unreadable, so that input may be missing unnoticed.
	IsIncomplete bool `json:"incomplete,omitempty"`
}

// HasProgress reports whether some role may have processed a line since the last reset.
func (d *Dir) HasProgress() bool {
	prev, err := d.loadResumeState()
	return err != nil || len(prev.Used) > 0
}

// SavePublishedProgress durably copies what the taps have read, before a reset deletes it.
func (d *Dir) SavePublishedProgress() error {
	if err := d.copyPublishedProgress(); err != nil {
		return exitcode.Errorf(exitcode.Disk, "--data-dir: %w", err)
	}
	return nil
}

func (d *Dir) copyPublishedProgress() error {
	dir := filepath.Join(d.Path, publishedDir)
	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	basis := d.previous.fingerprint()
	stored, _, loadErr := d.loadProgress(cmp.Or(basis.Pipeline, d.plan.File().Pipeline.Name))
	basis.Pipeline = stored.Pipeline
	for _, histories := range glob.FindIn(d.Path, "*/"+connector.ReadHistories.Name) {
		node := filepath.Base(filepath.Dir(histories))
		if err := os.CopyFS(filepath.Join(dir, node, connector.ReadHistories.Name), os.DirFS(histories)); err != nil {
			return err
		}
	}
	if err := syncTree(dir); err != nil {
		return err
	}
	// A start over is the remedy for damaged progress, so that must not prevent it.
	text, _ := json.Marshal(publishedProgress{basis, stored.Claims, loadErr != nil}) // cannot fail for these types
	return atomicfile.Replace(filepath.Join(dir, publishedProgressFile), text, true)
}

// syncTree makes a directory and all below it durable.
func syncTree(dir string) error {
	return filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		file, err := os.Open(path)
		if err != nil {
			return err
		}
		defer file.Close() // Nothing is written.
		return file.Sync()
	})
}

// InspectPublishedInput compares the input from which the published output was made with the present, by tap. The result is nil
// unless a start over is pending.
func (d *Dir) InspectPublishedInput() (map[string]connector.Inspection, error) {
	pending, err := d.PendingUpdate()
	if err != nil || pending.Rebuild == nil || pending.Rebuild.Cause == rerun.FirstRun {
		return nil, err
	}
	var progress publishedProgress
	dir := filepath.Join(d.Path, publishedDir)
	text, err := os.ReadFile(filepath.Join(dir, publishedProgressFile))
	if err == nil {
		err = json.Unmarshal(text, &progress)
	}
	if err != nil {
		return nil, reasoncode.Wrap(reasoncode.NeedsFromStart, exitcode.Errorf(exitcode.Disk,
			"--data-dir: cannot tell from which input the output was made (%w): start over with --from-start", err))
	}
	facts := rerun.Facts{Request: rerun.Request{Update: true}, Old: progress.PlanFingerprint, New: rerun.FingerprintOf(d.plan)}
	stored := assemble.StoredProgress{Pipeline: progress.PlanFingerprint.Pipeline, Claims: progress.Claims, NodeDirs: glob.FindIn(dir, "*")}
	inspections := make(map[string]connector.Inspection)
	for _, name := range d.plan.Roles() {
		if kinds.TapUpdate(d.plan.File().Roles[name].Tap) == connector.InputCompared {
			inspection := d.inspectRole(facts, name, stored, false)
			inspection.Verified = inspection.Verified && !progress.IsIncomplete
			inspections[name] = inspection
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
	if err := d.RemoveRebuildFiles(); err != nil {
		return err
	}
	return publish.WithRemedy(p.RemoveStaging())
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
