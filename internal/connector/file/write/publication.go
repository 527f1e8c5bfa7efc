package write

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"weir/internal/base/atomicfile"
)

// A Publication replaces old output by new. It is stored as JSON before it is applied, and may be applied any number of times.
type Publication struct {
	Steps       []Step   `json:"steps"`
	StagingDirs []string `json:"staging_dirs"` // removed after the steps
	Notes       []string `json:"-"`            // tell the user what the steps do to old files
}

// A Step renames a file, or removes it if To is "". It is done once From no longer exists.
type Step struct {
	From string `json:"from"`
	To   string `json:"to,omitempty"`
	// IsCopy marks the rename of an old file to its backup. That is done once To exists, since a new file then takes the name From.
	IsCopy bool `json:"is_copy,omitempty"`
	// Root is the directory up to which a removal also removes the directories that it has emptied.
	Root string `json:"root,omitempty"`
}

// keepCopy adds the step that keeps the file at from as a hidden backup of path.
func (p *Publication) keepCopy(from, path, reason string) {
	isTaken := func(backup string) bool {
		// Only a file that had a hidden name can be the second with one path.
		return (osDisk{}).Exists(backup) || from != path && slices.ContainsFunc(p.Steps, func(s Step) bool { return s.To == backup })
	}
	backup := backupPath(path, true, isTaken)
	p.Steps = append(p.Steps, Step{From: from, To: backup, IsCopy: true})
	p.Notes = append(p.Notes, fmt.Sprintf("keeps the earlier %s as %s, since %s", path, backup, reason))
}

// backupPath returns NAME.N with the first N that is not taken. Readers of a directory skip the hidden form, .NAME.N.
func backupPath(path string, isHidden bool, isTaken func(path string) bool) string {
	if isHidden {
		path = filepath.Join(filepath.Dir(path), "."+filepath.Base(path))
	}
	for i := 1; ; i++ {
		if backup := fmt.Sprintf("%s.%d", path, i); !isTaken(backup) {
			return backup
		}
	}
}

// Add appends the publication of another output.
func (p *Publication) Add(other Publication) {
	p.Steps, p.StagingDirs = append(p.Steps, other.Steps...), append(p.StagingDirs, other.StagingDirs...)
}

// MapPaths returns p with each path replaced by the result of convert.
func (p Publication) MapPaths(convert func(path string) string) (mapped Publication) {
	convertIfSet := func(path string) string {
		if path == "" {
			return ""
		}
		return convert(path)
	}
	for _, s := range p.Steps {
		mapped.Steps = append(mapped.Steps, Step{convert(s.From), convertIfSet(s.To), s.IsCopy, convertIfSet(s.Root)})
	}
	for _, dir := range p.StagingDirs {
		mapped.StagingDirs = append(mapped.StagingDirs, convert(dir))
	}
	return mapped
}

// Apply durably carries out the steps that are not done yet.
func (p Publication) Apply() error {
	changedDirs := make(map[string]bool)
	for _, s := range p.Steps {
		if err := s.apply(); err != nil {
			return err
		}
		// Sync even for a step that was done: a killed process may not have.
		dir := filepath.Dir(cmp.Or(s.To, s.From))
		for s.To == "" && len(dir) > len(s.Root) && !(osDisk{}).Exists(dir) {
			dir = filepath.Dir(dir)
		}
		changedDirs[dir] = true
	}
	for dir := range changedDirs {
		if err := atomicfile.SyncDir(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	for _, dir := range p.StagingDirs {
		if err := os.RemoveAll(dir); err != nil {
			return err
		}
	}
	return nil
}

func (s Step) apply() error {
	disk := osDisk{}
	switch {
	case !disk.Exists(s.From), s.IsCopy && disk.Exists(s.To):
		return nil
	case s.To == "":
		err := os.Remove(s.From)
		// Rmdir fails unless a directory is empty.
		for dir := filepath.Dir(s.From); len(dir) > len(s.Root) && syscall.Rmdir(dir) == nil; {
			dir = filepath.Dir(dir)
		}
		return err
	}
	if err := disk.MkdirAll(filepath.Dir(s.To)); err != nil {
		return err
	}
	err := os.Rename(s.From, s.To)
	if !s.IsCopy && (errors.Is(err, syscall.EXDEV) || errors.Is(err, syscall.EBUSY)) { // To is a mount point, or below one.
		return moveByCopying(s.From, s.To)
	}
	return err
}

// moveByCopying is not atomic for a reader of to, but can be repeated after a crash.
func moveByCopying(from, to string) error {
	source, err := os.Open(from)
	if err != nil {
		return err
	}
	defer source.Close() // The file is only read.
	target, err := os.Create(to)
	if err != nil {
		return err
	}
	_, err = io.Copy(target, source)
	if err = errors.Join(err, target.Sync(), target.Close()); err != nil {
		return err
	}
	return os.Remove(from)
}
