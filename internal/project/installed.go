package project

import (
	"encoding/json"
	"os"
	"path/filepath"
	"time"
)

const (
	// ReservedPrefix starts the names of weir's own files in a project's folder or working copy.
	ReservedPrefix = ".weir-"
	// InstallationFile holds the Installation, as JSON.
	InstallationFile = ReservedPrefix + "built"
)

// An Installation records which outputs of a build weir has put among a project's files.
type Installation struct {
	BuildDir string    // the directory of the cache that the outputs have come from
	Names    []string  // files and node_modules directories, relative to the project's folder
	ModTime  time.Time // given to each output; an entry with another mtime belongs to the user
}

// ReadInstallation returns the record in dir, and the set of its names that nobody has changed since.
func ReadInstallation(dir string) (record Installation, isInstalled map[string]bool) {
	text, _, _ := readOptionalFile(os.DirFS(dir), InstallationFile)
	_ = json.Unmarshal(text, &record) // Without a record, every file belongs to the user.
	isInstalled = make(map[string]bool)
	for _, name := range record.Names {
		info, err := os.Lstat(filepath.Join(dir, name))
		if err == nil && filepath.IsLocal(name) && info.ModTime().Equal(record.ModTime) {
			isInstalled[name] = true
		}
	}
	return record, isInstalled
}
