package pipefile

// This file hashes the files that make up a role's program, so that weir can detect nodes with different versions of
// them. Unlike the parser, it reads those files from disk.

import (
	"crypto/sha256"
	"encoding/hex"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"weir/internal/pipefile/roleversion"
)

// systemDirs lists the path prefixes of system programs, which are allowed to differ between machines.
var systemDirs = []string{"/bin/", "/sbin/", "/usr/bin/", "/usr/sbin/", "/usr/lib", "/etc/", "/dev/", "/proc/", "/sys/", "/nix/", "/opt/homebrew/"}

// fileGroups hashes the files of each pattern in namedFiles. A function's module gets a hash too, and so does a program or
// script that the role's command names by an absolute path outside systemDirs. Missing or unreadable files have no item.
func (f *File) fileGroups(role string) (list roleversion.List) {
	r := f.Roles[role]
	add := func(key string, names []string) {
		if digest, ok := f.hashFiles(names); ok {
			list = append(list, roleversion.Item{Kind: roleversion.FileGroup, Name: key, Value: digest})
		}
	}
	if r.namesModule() {
		add(r.Exec[0], f.moduleFiles(role))
	}
	for _, pattern := range f.namedFiles(role) {
		add(pattern, slices.DeleteFunc(f.expandPattern(pattern), func(name string) bool { return strings.Contains(name, "__pycache__/") }))
	}
	commandPaths := r.Exec[:min(len(r.Exec), 2)] // The second word may be the script of an interpreter.
	// The role may instead be a tap or sink that runs a program.
	if argv := slices.Concat(r.tapTraits().Program.Exec, r.sinkTraits().Program.Exec); len(argv) > 0 {
		commandPaths = argv[:1]
	}
	for i, path := range commandPaths {
		// The parser has made the program's path absolute, even if the pipeline file gives a relative one. Skip the program
		// in that case, because it is among the RequiredFiles, which were hashed above.
		if filepath.IsAbs(path) && !isSystemPath(path) && (i > 0 || f.relativeProgram(role) == "") {
			add(filepath.Base(path), []string{path})
		}
	}
	return list
}

// hashFiles hashes the contents of the named files in order, skipping all but regular files. It returns false if names
// is empty or a file cannot be read.
func (f *File) hashFiles(names []string) (string, bool) {
	combined := sha256.New()
	for _, name := range names {
		if !filepath.IsAbs(name) {
			name = filepath.Join(f.Dir, name)
		}
		info, err := os.Stat(name)
		if err != nil || !info.Mode().IsRegular() {
			continue
		}
		sum, err := hashContent(name, info)
		if err != nil {
			return "", false
		}
		combined.Write(sum)
	}
	return hex.EncodeToString(combined.Sum(nil)[:16]), len(names) > 0
}

// minMemoizedBytes is the size from which a process hashes an unchanged file only once. A smaller file could be rewritten
// within one tick of the file system's clock.
const minMemoizedBytes = 16 << 20

// largeFileHashes maps the path of each large file to its latest hashedFile.
var largeFileHashes sync.Map

type hashedFile struct {
	info os.FileInfo
	sum  []byte
}

// hashContent returns the SHA-256 of the file at path, whose current metadata is info.
func hashContent(path string, info os.FileInfo) ([]byte, error) {
	entry, _ := largeFileHashes.Load(path)
	if old, ok := entry.(hashedFile); ok && os.SameFile(old.info, info) && old.info.Size() == info.Size() && old.info.ModTime().Equal(info.ModTime()) {
		return old.sum, nil
	}
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	hash := sha256.New()
	if _, err = io.Copy(hash, file); err == nil && info.Size() >= minMemoizedBytes {
		largeFileHashes.Store(path, hashedFile{info, hash.Sum(nil)})
	}
	return hash.Sum(nil), err
}
