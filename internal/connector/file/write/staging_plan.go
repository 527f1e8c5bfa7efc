package write

// This file lists the steps by which a staged output replaces the published one.

import (
	"cmp"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"weir/internal/base/atomicfile"
	"weir/internal/connector/file/diskio"
	"weir/internal/connector/file/publish"
	"weir/stream"
)

// A Replacement says what becomes of the old files of an output. By default they are removed, but those that may have others'
// lines are kept as .NAME.1.
type Replacement struct {
	KeepsCopies bool // keep all of them that way
	ShowsCopies bool // name the copies NAME.1
	// OnlyOverwrites leaves the old files whose names the new output lacks. Of the others, it keeps copies only with KeepsCopies.
	OnlyOverwrites bool
}

// PlanPublication returns what replaces the published output by the staged one. It changes no published file.
func (o Output) PlanPublication(r Replacement) (p publish.Publication, _ error) {
	l := o.layout()
	own, others, err := o.publishedFiles(l)
	staged, listErr := o.stagedFiles(l)
	if err = cmp.Or(err, listErr); err != nil {
		return p, err
	}
	if err := o.checkStagedFiles(l, staged, own); err != nil {
		return p, err
	}
	// Within each list, no step may undo an earlier one, because Apply may start again after any of them.
	removals := o.planOldFiles(&p, l, own, staged, r)
	records := o.stateFiles(l, l.stagingDir)
	for _, name := range o.stateFiles(l, l.dir) {
		if !slices.Contains(records, name) {
			removals = append(removals, publish.Step{From: filepath.Join(l.dir, name), Root: l.dir})
		}
	}
	if o.isPartitioned() || o.isRotating() {
		if err := o.planFileLists(&p, l, own, others, staged, r); err != nil {
			return p, err
		}
		records = append(records, writtenFileListName(l.series.Name))
	}
	for _, name := range slices.Concat(staged, records) {
		move, err := publish.NewMove(filepath.Join(l.stagingDir, name), filepath.Join(l.dir, name))
		if err != nil {
			return p, err
		}
		p.Steps = append(p.Steps, move)
	}
	p.Steps, p.StagingDirs = append(p.Steps, removals...), []string{l.hiddenDir}
	return p, atomicfile.SyncDir(l.stagingDir)
}

// CheckStagingIntact returns an error if the hidden directory lacks rows that its sink has written.
func (o Output) CheckStagingIntact() error {
	written, err := o.staged().Inspect()
	if err == nil && len(written.Missing) > 0 {
		return &fs.PathError{Op: "publish", Path: o.Template, Err: publish.ErrLost}
	}
	return err
}

// checkStagedFiles returns an error if the staged files are incomplete, or if one would replace a file that is not in own.
func (o Output) checkStagedFiles(l outputLayout, staged []string, own map[string]int64) error {
	if err := o.CheckStagingIntact(); err != nil {
		return err
	}
	if err := CheckNoHiddenOutput(o.StagedTemplate()); err != nil {
		return err
	}
	for _, name := range staged {
		path := filepath.Join(l.dir, name)
		if _, isOwn := own[name]; !isOwn && (diskio.OS{}).Exists(path) {
			return &stream.ConfigError{Err: fmt.Errorf("%s exists, and this sink has not written it: move it away, and run again", path)}
		}
	}
	return nil
}

// planOldFiles adds the steps that keep old files to p, and returns those that remove the ones which no staged file replaces.
func (o Output) planOldFiles(p *publish.Publication, l outputLayout, own map[string]int64, staged []string, r Replacement) (removals []publish.Step) {
	for _, name := range slices.Sorted(maps.Keys(own)) {
		path := filepath.Join(l.dir, name)
		info, err := os.Stat(path)
		if err != nil || !info.Mode().IsRegular() {
			continue
		}
		switch _, isReplaced := slices.BinarySearch(staged, name); {
		case r.OnlyOverwrites && isReplaced:
			if r.KeepsCopies && info.Size() > 0 {
				p.KeepBackup(path, path, reasonStream, !r.ShowsCopies, isReplaced)
			}
		case r.OnlyOverwrites:
			p.Leftovers = append(p.Leftovers, path)
		case r.KeepsCopies && info.Size() > 0:
			p.KeepBackup(path, path, reasonInputMissing, !r.ShowsCopies, isReplaced)
		case own[name] != 0:
			p.KeepBackup(path, path, reasonMixedOwnership, !r.ShowsCopies, isReplaced)
		case !isReplaced:
			removals = append(removals, publish.Step{From: path, Root: l.dir})
		}
	}
	if o.isPartitioned() && r.KeepsCopies { // A killed run has left acked rows in hidden files.
		m := publishedManifest(l)
		for _, name := range slices.Sorted(maps.Keys(m.Hidden)) {
			p.KeepBackup(filepath.Join(l.dir, m.hiddenName(name)), filepath.Join(l.dir, name), reasonInputMissing, !r.ShowsCopies, false)
		}
	}
	if len(removals) > 0 {
		p.Notes = append(p.Notes, fmt.Sprintf("removes the files that only earlier runs have written as %s, %d in all",
			filepath.Join(l.dir, l.series.Shown()), len(removals)))
	}
	return removals
}

// planFileLists stages the list of written files that the new output has, and adds the claim of its names to p.
func (o Output) planFileLists(p *publish.Publication, l outputLayout, own map[string]int64, others map[string]fileOwnership, staged []string, r Replacement) error {
	final, meanwhile := maps.Clone(others), maps.Clone(others)
	for _, name := range staged {
		final[name], meanwhile[name] = fileOwnership{pipeline: o.Pipeline}, fileOwnership{pipeline: o.Pipeline}
	}
	for name, ownedFrom := range own {
		meanwhile[name] = fileOwnership{ownedFrom, o.Pipeline}
		if _, isNew := final[name]; !isNew && r.OnlyOverwrites && (diskio.OS{}).Exists(filepath.Join(l.dir, name)) {
			final[name] = meanwhile[name]
		}
	}
	save := func(dir string, files map[string]fileOwnership) error {
		list := newWrittenFileList(diskio.OS{}, dir, l.series.Name, sinkRemovalInfo{})
		if err := list.save(files); err != nil {
			return err
		}
		return diskio.WithFile(diskio.OS{}, list.path, func(f diskio.File, _ int64) error { return f.Sync() })
	}
	p.Claims = append(p.Claims, func() error { return save(l.dir, meanwhile) })
	return save(l.stagingDir, final)
}
