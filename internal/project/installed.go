package project

import (
	"encoding/json"
	"io/fs"
	"os"
	"path"
	"slices"
	"time"
)

const (
	// ReservedPrefix starts the names of weir's own files in a project's folder or working copy.
	ReservedPrefix = ".weir-"
	// InstallationFile holds the Installation, as JSON.
	InstallationFile = ReservedPrefix + "built"
	// ModulesMarker is an empty file in each node_modules that weir has installed. It is written last, and npm ci removes it.
	ModulesMarker = ReservedPrefix + "installed"
)

// packageManagerRecords are the files of a node_modules that npm, pnpm and Yarn write whenever they change it.
var packageManagerRecords = []string{".package-lock.json", ".modules.yaml", ".yarn-integrity", ".yarn-state.yml"}

// An Installation records which outputs of a build weir has put among a project's files.
type Installation struct {
	BuildDir string    // the directory of the cache that the outputs have come from
	Names    []string  // files and node_modules directories, relative to the project's folder
	ModTime  time.Time // given to each output; a file with another mtime belongs to the user
}

// ReadInstallation returns the record in dir, and the set of its names that nobody has changed since.
func ReadInstallation(dir string) (record Installation, isInstalled map[string]bool) {
	return readInstallation(os.DirFS(dir))
}

func readInstallation(files fs.FS) (record Installation, isInstalled map[string]bool) {
	text, _, _ := readOptionalFile(files, InstallationFile)
	_ = json.Unmarshal(text, &record) // Without a record, every file belongs to the user.
	isInstalled = make(map[string]bool)
	for _, name := range record.Names {
		info, err := fs.Lstat(files, name) // fails for a name outside the folder
		if err == nil && (info.ModTime().Equal(record.ModTime) || info.IsDir() && hasOriginalPackages(files, name)) {
			isInstalled[name] = true
		}
	}
	return record, isInstalled
}

// hasOriginalPackages reports whether weir has installed a node_modules, and no package manager has changed it since. Its mtime
// does not tell, because many tools keep a cache there.
func hasOriginalPackages(files fs.FS, dir string) bool {
	marker, err := fs.Lstat(files, path.Join(dir, ModulesMarker))
	return err == nil && !slices.ContainsFunc(packageManagerRecords, func(name string) bool {
		info, err := fs.Lstat(files, path.Join(dir, name))
		return err == nil && info.ModTime().After(marker.ModTime())
	})
}
