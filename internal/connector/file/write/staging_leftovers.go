package write

// This file deals with the hidden directory of a run that has not published its output, or not all of it.

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"weir/internal/base/atomicfile"
	"weir/internal/connector/file/diskio"
	"weir/internal/connector/file/publish"
)

// storedPublicationPath returns the file that holds the steps of a run without a data directory.
func (l outputLayout) storedPublicationPath() string {
	return filepath.Join(l.hiddenDir, ".weir.steps")
}

// StorePublication stores p, which PlanPublication has returned, in the hidden directory.
func (o Output) StorePublication(p publish.Publication) error {
	return p.Store(o.layout().storedPublicationPath(), o.PipelineDir)
}

// FinishPublication applies what StorePublication has stored for a run that was killed or has failed, if anything.
func (o Output) FinishPublication() error {
	l := o.layout()
	// In a shared directory, another user could have left steps that remove this user's files.
	if info, err := os.Lstat(l.storedPublicationPath()); err != nil || publish.OwnerOf(info) != os.Geteuid() {
		return nil
	}
	p, err := publish.LoadPublication(l.storedPublicationPath(), o.PipelineDir)
	if err != nil {
		return err
	}
	return o.ApplyPublication(p)
}

// ApplyPublication applies p, which StorePublication has stored, and removes the hidden directory.
func (o Output) ApplyPublication(p publish.Publication) error {
	if err := p.Apply(); err != nil {
		return err
	}
	if err := os.Remove(o.layout().storedPublicationPath()); err != nil {
		return err
	}
	return p.RemoveStaging()
}

// DiscardStaging removes what a run has built and not published, unless its sink is still writing.
func (o Output) DiscardStaging() error {
	l := o.layout()
	if diskio.IsDirectory(l.stagingDir) {
		lock, err := o.staged().Lock()
		if err != nil {
			return err
		}
		_ = lock.Close() // Nothing was written.
	}
	return os.RemoveAll(l.hiddenDir)
}

// SetStagingAside keeps the rows that a run has not published from later runs, and returns where they are, or "" if there are
// none. A single file becomes NAME.partial.N. Several files stay in their hidden directory, which gets such a name.
func (o Output) SetStagingAside() (string, error) {
	l := o.layout()
	names, err := o.stagedFiles(l)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	hasRows := func(name string) bool {
		info, err := os.Stat(filepath.Join(l.stagingDir, name))
		return err == nil && info.Size() > 0
	}
	hasHiddenRows := CheckNoHiddenOutput(o.StagedTemplate()) != nil
	if err != nil || !hasHiddenRows && !slices.ContainsFunc(names, hasRows) {
		return "", err
	}
	from, name := l.hiddenDir, strings.TrimSuffix(l.hiddenDir, ".next")
	if l.hasFixedName && !hasHiddenRows {
		from, name = o.StagedTemplate(), filepath.Join(l.dir, l.series.Name)
		publish.InheritAttributes(from, name)
	}
	to := publish.BackupPath(name+".partial", false, diskio.OS{}.Exists)
	return to, atomicfile.Rename(from, to, true)
}

// DiscardStagingOf is DiscardStaging for the template of a sink that the pipeline no longer has, whose options are unknown.
func DiscardStagingOf(template, pipelineDir string) (err error) {
	o := Output{Template: template, PipelineDir: pipelineDir}
	for _, isPlainText := range []bool{true, false} {
		removeErr := os.RemoveAll(o.layoutFor(isPlainText).hiddenDir)
		err = cmp.Or(err, removeErr)
	}
	return err
}
