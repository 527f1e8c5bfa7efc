package environment

// Some outputs of a build work only among the project's files: a compiled extension, a generated module, or a node_modules
// with relative links to a workspace.
//
//  1. The build moves these outputs from its copy of the project to the cache.
//  2. Open installs them at the same paths in the working copy, or in the user's folder.
//
// Any other node_modules is shared: a working copy only links to it. The user's folder gets a real copy of every output, because
// npm would write into the cache through a symbolic link, and patch-package through a hard one.
//
// No tool reports what it has generated a file from. An environment with generated files therefore serves only the version
// of the project that it was built from.

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"weir/internal/base/atomicfile"
	"weir/internal/project"
)

// listModTimes returns the mtime of each entry below dir that could be an output, by name. A node_modules is one entry.
func listModTimes(dir string) (map[string]time.Time, error) {
	times := make(map[string]time.Time)
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || name == "." {
			return err
		}
		isSkipped := isToolState(filepath.Join(dir, name))
		isOutput := entry.IsDir() == (entry.Name() == project.NodeModules)
		if info, err := entry.Info(); err == nil && isOutput && !isSkipped {
			times[name] = info.ModTime()
		}
		if entry.IsDir() && (isOutput || isSkipped) {
			return fs.SkipDir
		}
		return nil
	})
	return times, err
}

// isToolState reports whether an entry serves only the build's tools. Cargo, for one, marks its directory with CACHEDIR.TAG.
func isToolState(path string) bool {
	name := filepath.Base(path)
	return name[0] == '.' || name == "__pycache__" || strings.HasSuffix(name, ".egg-info") ||
		project.IsVirtualenv(path) || exists(filepath.Join(path, "CACHEDIR.TAG"))
}

// saveOutputs moves what a build has written in its copy of the project to the other directories of dir. before is the result
// of listModTimes for the new copy.
func saveOutputs(dir string, before map[string]time.Time, lockFiles []string) (hasGeneratedFiles bool, _ error) {
	source, sharedModules := filepath.Join(dir, sourceDirName), filepath.Join(dir, envDirName, project.NodeModules)
	after, err := listModTimes(source)
	if err != nil {
		return false, err
	}
	for name, modTime := range after {
		from, to := filepath.Join(source, name), filepath.Join(dir, outputsDirName, name)
		switch {
		case modTime.Equal(before[name]), slices.Contains(lockFiles, name), name == project.NodeModules && exists(sharedModules):
			continue
		case name == project.NodeModules && !hasLinkToOutside(from):
			to = sharedModules
		case filepath.Base(name) != project.NodeModules:
			hasGeneratedFiles = true
		}
		if err := moveWithParents(from, to); err != nil {
			return false, err
		}
	}
	return hasGeneratedFiles, nil
}

func moveWithParents(from, to string) error {
	if err := os.MkdirAll(filepath.Dir(to), 0o700); err != nil {
		return err
	}
	return os.Rename(from, to)
}

// hasLinkToOutside reports whether a relative link leads out of dir.
func hasLinkToOutside(dir string) (found bool) {
	_ = fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error { // The callback returns no error.
		if err == nil && entry.Type() == fs.ModeSymlink {
			target, _ := os.Readlink(filepath.Join(dir, name))
			found = found || !filepath.IsLocal(filepath.Join(filepath.Dir(name), target))
		}
		return nil
	})
	return found
}

// listOutputs returns the path of each output of the build in buildDir, by its name in the project. It includes the shared
// node_modules.
func listOutputs(buildDir string) (map[string]string, error) {
	found, err := listModTimes(filepath.Join(buildDir, outputsDirName))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	outputs := make(map[string]string)
	for name := range found {
		outputs[name] = filepath.Join(buildDir, outputsDirName, name)
	}
	if shared := sharedModulesOf(buildDir); isDirectory(shared) {
		outputs[project.NodeModules] = shared
	}
	return outputs, nil
}

func sharedModulesOf(buildDir string) string {
	return filepath.Join(buildDir, envDirName, project.NodeModules)
}

// installOutputs replaces the outputs of any other build in cfg.Dir by those of buildDir. The user's own files stay.
func installOutputs(cfg Config, buildDir string) error {
	lock, err := os.Open(cfg.Dir)
	if err != nil {
		return err
	}
	defer lock.Close()
	_ = syscall.Flock(int(lock.Fd()), syscall.LOCK_EX) // for other roles and runs; some file systems have no locks
	outputs, err := listOutputs(buildDir)
	if err != nil {
		return err
	}
	if hasOwnModules(cfg.Dir) {
		delete(outputs, project.NodeModules)
	}
	record, isInstalled := project.ReadInstallation(cfg.Dir)
	names := slices.Sorted(maps.Keys(outputs))
	if !slices.Equal(record.Names, names) || record.BuildDir != buildDir && len(names) > 0 {
		for name := range isInstalled {
			if err := removeAtomically(filepath.Join(cfg.Dir, name)); err != nil {
				return err
			}
		}
		clear(isInstalled)
		record = project.Installation{BuildDir: buildDir, Names: names, ModTime: time.Now().Truncate(time.Second)}
		text, _ := json.Marshal(record) // cannot fail for this type
		if err := atomicfile.Write(filepath.Join(cfg.Dir, project.InstallationFile), text); err != nil {
			return err
		}
	}
	for name, from := range outputs {
		path := filepath.Join(cfg.Dir, name)
		if isInstalled[name] {
			continue
		}
		if isLinkIntoCache(path) {
			if err := os.Remove(path); err != nil {
				return err
			}
		}
		if isUsers := isDirectory(path) || cfg.IsUsersFolder && exists(path); isUsers {
			continue
		}
		mode := linkFiles
		// A setup command may have filled $WEIR_ENV with packages that link to its other directories.
		if from == sharedModulesOf(buildDir) && (!cfg.IsUsersFolder || hasLinkToOutside(from)) {
			mode = linkDirectory
		} else if cfg.IsUsersFolder {
			mode = copyFiles
		}
		if err := installOutput(from, path, mode, record.ModTime); err != nil {
			return err
		}
	}
	return nil
}

// removeAtomically leaves no part of a directory under its name, which would then count as the user's own.
func removeAtomically(path string) error {
	temporary := temporaryBeside(path)
	return errors.Join(os.Rename(path, temporary), os.RemoveAll(temporary))
}

func temporaryBeside(path string) string {
	return filepath.Join(filepath.Dir(path), project.ReservedPrefix+rand.Text())
}

// An installMode says how a node_modules gets from the cache to a project. Any other output is always copied.
type installMode int

const (
	copyFiles     installMode = iota
	linkFiles                 // hard links, where possible
	linkDirectory             // one symbolic link
)

// installOutput creates a file or a node_modules atomically.
func installOutput(from, to string, mode installMode, modTime time.Time) error {
	if err := os.MkdirAll(filepath.Dir(to), 0o777); err != nil {
		return err
	}
	temporary := temporaryBeside(to)
	defer os.RemoveAll(temporary)
	var err error
	if mode == linkDirectory {
		err = os.Symlink(from, temporary)
	} else {
		err = copyTree(from, temporary, mode == linkFiles)
	}
	if stamp := unix.NsecToTimeval(modTime.UnixNano()); err == nil {
		err = unix.Lutimes(temporary, []unix.Timeval{stamp, stamp})
	}
	if err != nil {
		return err
	}
	return os.Rename(temporary, to)
}

// copyTree copies a file, a link, or a node_modules, to which it adds the project.ModulesMarker.
func copyTree(from, to string, mayLink bool) error {
	isModules := false
	err := filepath.Walk(from, func(path string, info fs.FileInfo, err error) error {
		switch dest := to + strings.TrimPrefix(path, from); {
		case err != nil:
			return err
		case info.IsDir():
			isModules = true
			return os.Mkdir(dest, 0o777)
		case !info.Mode().IsRegular():
			target, err := os.Readlink(path)
			return errors.Join(err, os.Symlink(target, dest))
		default:
			return copyFile(path, dest, info.Mode(), mayLink && isModules)
		}
	})
	if err != nil || !isModules {
		return err
	}
	return os.WriteFile(filepath.Join(to, project.ModulesMarker), nil, 0o666)
}

func copyFile(from, to string, mode fs.FileMode, mayLink bool) error {
	if mayLink {
		if err := os.Link(from, to); err == nil {
			return nil
		}
	}
	src, err := os.Open(from)
	if err != nil {
		return err
	}
	defer src.Close()
	dest, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	_, err = io.Copy(dest, src)
	return errors.Join(err, dest.Close())
}
