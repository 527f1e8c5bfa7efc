// Package publish moves new output files into place, so that a crash at any point loses neither the old nor the new ones.
//
// Every output that replaces another gets into place through a Publication:
//
//  1. Its owner lists the steps. Each move records the stamp of its new file.
//  2. Check finds what would make a step fail, before anything has changed.
//  3. The owner stores the steps: with Store, or in a record of its own that has the same stamps.
//  4. Apply carries them out. After a crash or an error, it is called again.
//
// A move is done only if its target has the stamp. A missing source proves nothing, since anybody may have deleted it.
// Each name has its old or its new file at all times, except that a mounted file must be overwritten in place.
//
// The outputs may also be objects in a store (objects.go).
package publish

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"weir/internal/base/atomicfile"
	"weir/internal/connector/file/diskio"
	"weir/internal/connector/filetable"
	"weir/internal/failure/exitcode"
)

// coarsestFileTime is the resolution of the modification times on FAT.
const coarsestFileTime = 2 * time.Second

// ErrLost means that a new file was deleted before it was published, so that it must be made again.
var ErrLost = errors.New("its new version was deleted before it was published")

// A Publication replaces old output by new.
type Publication struct {
	Steps       []Step   `json:"steps"`
	StagingDirs []string `json:"staging_dirs"` // RemoveStaging deletes them
	Notes       []string `json:"-"`            // tell the user what the steps do to old files
	Leftovers   []string `json:"-"`            // the files of earlier runs that stay beside the new ones

	// Claims are called by Store, and add the new names to the lists of written files. If a publication is lost halfway, the next
	// one would otherwise take those files for somebody else's.
	Claims []func() error `json:"-"`
}

// A Step moves a new file to To, keeps an old one there, or removes From if To is "".
type Step struct {
	From  string          `json:"from"`
	To    string          `json:"to,omitempty"`
	Stamp filetable.Stamp `json:"stamp,omitzero"` // of the new file
	// IsBackup marks a step that keeps an old file, and is done once To exists. With KeepsName, the file also stays at From.
	IsBackup  bool `json:"is_copy,omitempty"`
	KeepsName bool `json:"keeps_name,omitempty"`
	// Root is the directory up to which a removal also removes the directories that it has emptied.
	Root string `json:"root,omitempty"`

	// ETag and Token are those of the object at From, if that is one. Owner is the OwnerID with which a new object is marked.
	ETag  string `json:"etag,omitempty"`
	Token string `json:"token,omitempty"`
	Owner string `json:"owner,omitempty"`
	// MayBeUnmarked lets a removal without an ETag take an object of release 0.12.0, which has no mark, for the owner's.
	MayBeUnmarked bool `json:"may_be_unmarked,omitempty"`
}

// NewMove returns the step that publishes the file at from. It changes that file's time if the old one has the same stamp.
func NewMove(from, to string) (Step, error) {
	info, err := os.Lstat(from)
	if err != nil {
		return Step{}, err
	}
	if old, statErr := os.Stat(to); statErr == nil && stampOf(old) == stampOf(info) {
		if err := os.Chtimes(from, time.Time{}, info.ModTime().Add(coarsestFileTime)); err != nil {
			return Step{}, err
		}
		if info, err = os.Lstat(from); err != nil {
			return Step{}, err
		}
	}
	return Step{From: from, To: to, Stamp: stampOf(info)}, nil
}

func stampOf(info fs.FileInfo) filetable.Stamp {
	return filetable.Stamp{Size: info.Size(), ModTime: info.ModTime().UnixNano()}
}

func (s Step) isMove() bool { return s.To != "" && !s.IsBackup }

// isDue reports whether Apply has yet to carry out the step. The error is ErrLost if it neither can nor has.
func (s Step) isDue() (bool, error) {
	source, err := os.Lstat(s.From)
	switch {
	case err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR):
		return false, err
	case !s.isMove():
		return err == nil && !(s.IsBackup && diskio.OS{}.Exists(s.To)), nil
	case err == nil && source.Size() == s.Stamp.Size:
		return true, nil
	}
	if target, err := os.Stat(s.To); err == nil && stampOf(target) == s.Stamp {
		return false, nil
	}
	return false, &fs.PathError{Op: "publish", Path: s.To, Err: ErrLost}
}

// Add appends the publication of another output.
func (p *Publication) Add(other Publication) {
	p.Steps, p.StagingDirs = append(p.Steps, other.Steps...), append(p.StagingDirs, other.StagingDirs...)
	p.Claims = append(p.Claims, other.Claims...)
}

// Apply checks the steps that are not done yet, and then carries them out durably.
func (p Publication) Apply() error {
	if err := p.Check(); err != nil {
		return err
	}
	if err := p.forObjectSteps(true, Step.applyObjectMove); err != nil {
		return err
	}
	if err := p.applyToFiles(); err != nil {
		return err
	}
	return p.forObjectSteps(false, Step.applyObjectRemoval)
}

func (p Publication) applyToFiles() error {
	// changedDirs includes the directories of steps that were done: a killed process may not have synced them.
	changedDirs := make(map[string]bool)
	for _, s := range p.Steps {
		if s.hasObject() {
			continue
		}
		dir := filepath.Dir(cmp.Or(s.To, s.From))
		for changedDirs[dir] = true; !(diskio.OS{}).Exists(dir); changedDirs[dir] = true {
			dir = filepath.Dir(dir)
		}
		if err := s.apply(); err != nil {
			return err
		}
		for s.To == "" && !(diskio.OS{}).Exists(dir) {
			dir = filepath.Dir(dir)
			changedDirs[dir] = true
		}
	}
	return syncDirs(slices.Collect(maps.Keys(changedDirs)))
}

// syncDirs syncs those of some directories that exist.
func syncDirs(dirs []string) (err error) {
	byDevice := make(map[uint64][]string)
	for _, dir := range dirs {
		if info, err := os.Stat(dir); err == nil {
			byDevice[deviceOf(info)] = append(byDevice[deviceOf(info)], dir)
		}
	}
	for _, dirs := range byDevice {
		if err := diskio.SyncPaths(diskio.OS{}, dirs[0], nil, dirs); err != nil {
			return err
		}
	}
	return nil
}

// RemoveStaging follows a successful Apply, once its steps are no longer stored.
func (p Publication) RemoveStaging() (err error) {
	for _, dir := range p.StagingDirs {
		remove := os.RemoveAll
		if IsObject(dir) {
			remove = removePrefix
		}
		removeErr := remove(dir)
		err = cmp.Or(err, removeErr)
	}
	return err
}

func (s Step) apply() error {
	switch isDue, err := s.isDue(); {
	case !isDue:
		return err
	case s.To == "":
		err := os.Remove(s.From)
		// Rmdir fails unless a directory is empty.
		for dir := filepath.Dir(s.From); s.Root != "" && len(dir) > len(s.Root) && syscall.Rmdir(dir) == nil; {
			dir = filepath.Dir(dir)
		}
		return err
	}
	if err := (diskio.OS{SkipSync: true}).MkdirAll(filepath.Dir(s.To)); err != nil {
		return err
	}
	switch {
	case s.KeepsName && os.Link(s.From, s.To) != nil: // The file is mounted, or its disk has no hard links.
		return copyAtomically(s.From, s.To)
	case s.KeepsName:
		return atomicfile.SyncParent(s.To) // The backup must be durable before a later step replaces the file.
	case s.isMove():
		InheritAttributes(s.From, s.To)
	}
	err := os.Rename(s.From, s.To)
	if errors.Is(err, syscall.EXDEV) { // To is below a mount point.
		if err = copyAtomically(s.From, s.To); err == nil {
			err = os.Remove(s.From)
		}
	}
	if errors.Is(err, syscall.EBUSY) && s.isMove() { // To is a mount point.
		if err = copyInPlace(s.From, s.To); err == nil {
			err = os.Remove(s.From)
		}
	}
	if linkErr, ok := errors.AsType[*os.LinkError](err); ok {
		return &fs.PathError{Op: linkErr.Op, Path: s.To, Err: linkErr.Err}
	}
	return err
}

// KeepBackup adds the step that keeps the file at from as a backup of path. isReplaced means that a later step moves a new file there.
func (p *Publication) KeepBackup(from, path, reason string, isHidden, isReplaced bool) {
	isTaken := func(backup string) bool {
		// Only a file that had a hidden name can be the second with one path.
		return (diskio.OS{}).Exists(backup) || from != path && slices.ContainsFunc(p.Steps, func(s Step) bool { return s.To == backup })
	}
	backup := BackupPath(path, isHidden, isTaken)
	p.Steps = append(p.Steps, Step{From: from, To: backup, IsBackup: true, KeepsName: isReplaced})
	p.Notes = append(p.Notes, fmt.Sprintf("keeps the earlier %s as %s, since %s", path, backup, reason))
}

// BackupPath returns NAME.N with the first N that is not taken. Readers of a directory skip the hidden form, .NAME.N.
func BackupPath(path string, isHidden bool, isTaken func(path string) bool) string {
	if isHidden {
		path = filepath.Join(filepath.Dir(path), "."+filepath.Base(path))
	}
	for i := 1; ; i++ {
		if backup := fmt.Sprintf("%s.%d", path, i); !isTaken(backup) {
			return backup
		}
	}
}

// WithRemedy adds the exit code and the remedy to an error of the disk during a publication. err may be nil.
func WithRemedy(err error) error {
	if _, isDiskErr := errors.AsType[*fs.PathError](err); !isDiskErr {
		return err
	} else if errors.Is(err, ErrLost) {
		return exitcode.Errorf(exitcode.Disk, "%w: run again", err)
	}
	return exitcode.Errorf(exitcode.Disk, "%w: fix that, and run again", err)
}
