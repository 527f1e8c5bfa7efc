package ship

// A program that saves its results under a relative path works in a local run. On a node it writes into a working copy,
// which is deleted when its roles stop. So whoever deletes a working copy, even after a crash, first looks for files that
// differ from the bundle. If there are any, the copy moves to the directory "kept", and loses only its shipped files.

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// readyPath returns the path of an empty file whose mtime is when a working copy was complete.
func readyPath(workDir string) string {
	return filepath.Join(workDir, "..", "..", "ready", filepath.Base(workDir))
}

// markReady creates the file at readyPath.
func markReady(workDir string) error {
	if err := os.MkdirAll(filepath.Dir(readyPath(workDir)), 0o700); err != nil {
		return err
	}
	return os.WriteFile(readyPath(workDir), nil, 0o600)
}

// Written describes the files that programs have created or changed in a working copy.
type Written struct {
	Files int    `json:"files,omitempty"`
	First string `json:"first,omitempty"` // the relative path of one of them
	// KeptDir is where the files are once the working copy is released.
	KeptDir string `json:"kept_dir,omitempty"`
}

// FindWritten compares a working copy, which Fetch has returned, with its bundle.
func (s *Store) FindWritten(workDir string) Written { return s.findWritten(workDir, func(string) {}) }

// findWritten is FindWritten, and also passes the relative path of each unchanged shipped file to onUnchanged. Python's
// cache of bytecode and the files of Config.BuiltFiles count as neither.
func (s *Store) findWritten(workDir string, onUnchanged func(name string)) (written Written) {
	ready, err := os.Stat(readyPath(workDir))
	if err != nil { // No program has run in the directory, or it is a scratch directory.
		return written
	}
	shippedSizes := make(map[string]int64)
	text, _ := os.ReadFile(workDir + leaseSuffix) // Without a manifest, every file counts as written.
	if m, err := parseManifest(text); err == nil {
		for _, e := range m.entries {
			shippedSizes[e.name] = e.size
		}
	}
	isBuilt := make(map[string]bool)
	_ = filepath.WalkDir(workDir, func(path string, entry fs.DirEntry, err error) error { // The callback returns no error.
		switch {
		case err != nil, entry.IsDir() && (isBuilt[path] || entry.Name() == "__pycache__"):
			return fs.SkipDir
		case entry.IsDir() && s.cfg.BuiltFiles != nil:
			for _, output := range s.cfg.BuiltFiles(path) {
				isBuilt[filepath.Join(path, output)] = true
			}
		}
		info, err := entry.Info()
		if err != nil || isBuilt[path] || !info.Mode().IsRegular() {
			return nil
		}
		name := strings.TrimPrefix(path, workDir+"/")
		if size, isShipped := shippedSizes[name]; isShipped && size == info.Size() && !info.ModTime().After(ready.ModTime()) {
			onUnchanged(name)
		} else if written.Files++; written.Files == 1 {
			written.First, written.KeptDir = name, filepath.Join(workDir, "..", "..", "kept", filepath.Base(workDir))
		}
		return nil
	})
	return written
}

// removeWorkingCopy deletes a working copy or a scratch directory, and the files beside it. It deletes nothing if written
// files cannot be moved, and the next collectLeases tries again.
func (s *Store) removeWorkingCopy(workDir string) {
	var unchanged []string
	if written := s.findWritten(workDir, func(name string) { unchanged = append(unchanged, name) }); written.Files > 0 {
		if os.MkdirAll(filepath.Dir(written.KeptDir), 0o700) != nil || os.Rename(workDir, written.KeptDir) != nil {
			return
		}
		for _, name := range unchanged {
			_ = os.Remove(filepath.Join(written.KeptDir, name)) // A file that remains only wastes space.
		}
	}
	for _, path := range []string{readyPath(workDir), workDir, workDir + leaseSuffix} {
		forceRemoveAll(path)
	}
}
