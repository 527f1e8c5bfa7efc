package datadir

// This file stores what an update needs from when it starts over until it has published its output. The session carries out the
// steps, which internal/run/session/rebuild.go lists.

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"weir/consensus/state"
	"weir/internal/assemble"
	"weir/internal/base/atomicfile"
	"weir/internal/base/glob"
	"weir/internal/connector"
	"weir/internal/connector/file/write"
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

// A Rebuild is an update that has started over, and has not published its output yet.
type Rebuild struct {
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
	Basis  rerun.Fingerprint `json:"basis"`
	Claims []state.Claim     `json:"claims"`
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
	prev, _ := d.loadResumeState() // Without it, the verdict has already found the input unverified.
	basis := *cmp.Or(prev.Basis, new(rerun.Fingerprint))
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
// unless a Rebuild is pending.
func (d *Dir) InspectPublishedInput() (map[string]connector.Inspection, error) {
	pending, err := d.PendingUpdate()
	if err != nil || pending.Rebuild == nil {
		return nil, err
	}
	var progress publishedProgress
	dir := filepath.Join(d.Path, publishedDir)
	text, err := os.ReadFile(filepath.Join(dir, publishedProgressFile))
	if err = cmp.Or(err, json.Unmarshal(text, &progress)); err != nil {
		return nil, reasoncode.Wrap(reasoncode.NeedsFromStart, exitcode.Errorf(exitcode.Disk,
			"--data-dir: cannot tell from which input the output was made (%w): start over with --from-start", err))
	}
	facts := rerun.Facts{Request: rerun.Request{Update: true}, Old: progress.Basis, New: rerun.FingerprintOf(d.plan)}
	stored := assemble.StoredProgress{Pipeline: progress.Basis.Pipeline, Claims: progress.Claims, NodeDirs: glob.FindIn(dir, "*")}
	inspections := make(map[string]connector.Inspection)
	for _, name := range d.plan.Roles() {
		if kinds.TapUpdate(d.plan.File().Roles[name].Tap) == connector.InputCompared {
			inspections[name] = d.inspectRole(facts, name, stored, false)
		}
	}
	return inspections, nil
}

// Publish stores p, applies it, and ends the Rebuild.
func (d *Dir) Publish(p write.Publication) error {
	text, _ := json.Marshal(p.MapPaths(func(path string) string { // cannot fail for these types
		return strconv.Quote(relativeToFolder(d.plan.File().Dir, path)) // JSON would replace invalid UTF-8.
	}))
	if err := atomicfile.Replace(filepath.Join(d.Path, publicationFile), text, true); err != nil {
		return exitcode.Errorf(exitcode.Disk, "--data-dir: %w", err)
	}
	return d.FinishPublication()
}

// FinishPublication applies the stored publication, if there is one, and ends the Rebuild. The directory must be locked.
func (d *Dir) FinishPublication() error {
	var p write.Publication
	text, err := os.ReadFile(filepath.Join(d.Path, publicationFile))
	if d.Path == "" || errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	err = cmp.Or(err, json.Unmarshal(text, &p))
	p = p.MapPaths(func(quoted string) string {
		path, quoteErr := strconv.Unquote(quoted)
		if err = cmp.Or(err, quoteErr); filepath.IsAbs(path) {
			return path
		}
		return filepath.Join(d.plan.File().Dir, path)
	})
	if err != nil {
		return reasoncode.Wrap(reasoncode.NeedsFromStart,
			exitcode.Errorf(exitcode.Disk, "--data-dir: read %s: %w: delete it, and start over with --from-start", publicationFile, err))
	}
	if err := p.Apply(); err != nil {
		return exitcode.Wrap(exitcode.Disk, fmt.Errorf("cannot move the new output into place: %w: fix that, and run again", err))
	}
	pending, err := d.PendingUpdate()
	if err != nil {
		return err
	}
	pending.Rebuild = nil
	if err := d.SavePendingUpdate(pending); err != nil {
		return err
	}
	return d.RemoveRebuildFiles()
}

// RemoveRebuildFiles deletes the files of a Rebuild that has ended.
func (d *Dir) RemoveRebuildFiles() error {
	if d.Path == "" {
		return nil
	}
	return removeMatching(d.Path, []string{publicationFile, publishedDir})
}
