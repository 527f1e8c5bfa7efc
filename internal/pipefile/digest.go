package pipefile

// Hashes of the files that a role's program is made of. Unlike the rest of the package, this reads them.

import (
	"crypto/sha256"
	"encoding/hex"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// systemDirs hold the programs that may differ from machine to machine.
var systemDirs = []string{"/bin/", "/sbin/", "/usr/bin/", "/usr/sbin/", "/usr/lib", "/etc/", "/dev/", "/proc/", "/sys/", "/nix/", "/opt/homebrew/"}

// FileDigests returns a hash for each entry of Needs, and for a program or script of the user's that the role names by another path. What is
// missing or cannot be read has none.
func (f *File) FileDigests(role string) map[string]string {
	digests, r := make(map[string]string), f.Roles[role]
	add := func(key string, names []string) {
		if digest, ok := f.digest(names); ok {
			digests[key] = digest
		}
	}
	for _, pattern := range f.RequiredFiles(role) {
		add(pattern, slices.DeleteFunc(f.matches(pattern), func(name string) bool { return strings.Contains(name, "__pycache__/") }))
	}
	named := r.Exec[:min(len(r.Exec), 2)] // the second may be the script of an interpreter
	if argv := slices.Concat(r.tap().Program.Exec, r.sink().Program.Exec); len(argv) > 0 {
		named = argv[:1]
	}
	for i, path := range named {
		ofSystem := slices.ContainsFunc(systemDirs, func(dir string) bool { return strings.HasPrefix(path, dir) })
		if filepath.IsAbs(path) && !ofSystem && (i > 0 || f.relativeProgram(role) == "") {
			add(filepath.Base(path), []string{path})
		}
	}
	return digests
}

// digest hashes the contents of files, in order.
func (f *File) digest(names []string) (string, bool) {
	all := sha256.New()
	for _, name := range names {
		if !filepath.IsAbs(name) {
			name = filepath.Join(f.Dir, name)
		}
		if info, err := os.Stat(name); err != nil || !info.Mode().IsRegular() {
			continue
		}
		file, err := os.Open(name)
		if err != nil {
			return "", false
		}
		one := sha256.New()
		_, err = io.Copy(one, file)
		if file.Close(); err != nil {
			return "", false
		}
		all.Write(one.Sum(nil))
	}
	return hex.EncodeToString(all.Sum(nil)[:16]), len(names) > 0
}
