package readlist

// This file answers the questions about directories: which names one has, whether a name exists, and what a package of Node.js
// contains.

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strings"

	"weir/internal/base/platform"
)

const (
	// Absent is the answer to a Presence that a role has reported.
	Absent = "absent"
	// maxSearchedEntries limits the search for a file that counts below one subdirectory, which may have millions of inputs.
	maxSearchedEntries = 1000
	// maxHashedPackageFileBytes is the size of the largest file of a Node.js package whose content counts, and not only its size.
	maxHashedPackageFileBytes = 1 << 20
)

// ListingAt returns the fact for the names that a directory had at a time, in nanoseconds since 1970. A file that has changed
// since is left out. The fact is zero if the directory is gone.
func (s *Source) ListingAt(name string, timeNS int64) Fact {
	entries, err := os.ReadDir(s.Path(name))
	if err != nil {
		return Fact{}
	}
	sum := sha256.New()
	for _, entry := range entries {
		if s.counts(filepath.Join(s.Path(name), entry.Name()), timeNS, new(maxSearchedEntries)) {
			fmt.Fprintf(sum, "%s\x00", entry.Name())
		}
	}
	return Fact{Digest: DigestOf(sum.Sum(nil))}
}

func (s *Source) presence(name string) Fact {
	if s.counts(s.Path(name), math.MaxInt64, new(maxSearchedEntries)) {
		return Fact{Digest: "present"}
	}
	return Fact{Digest: Absent}
}

// counts reports whether path is a file that can be part of a role's code, or a directory with such a file. So the directory that
// a sink creates for its output changes no answer. The search visits at most *budget entries.
func (s *Source) counts(path string, timeNS int64, budget *int) bool {
	info, err := os.Stat(path)
	if *budget--; err != nil || strings.HasPrefix(info.Name(), ".") || s.IsNoCode(path, info.IsDir()) {
		return false
	}
	if !info.IsDir() {
		return platform.ChangeTime(info) <= timeNS
	}
	entries, _ := os.ReadDir(path) // A role cannot use what weir cannot list.
	for _, entry := range entries {
		if *budget > 0 && s.counts(filepath.Join(path, entry.Name()), timeNS, budget) {
			return true
		}
	}
	return false
}

// nodePackage hashes the files of a package, since only some installers keep a record of them. It reads none if they all have the
// stamps that they had for old.
func (s *Source) nodePackage(name string, old Fact) Fact {
	dir, stamps := s.Path(name), sha256.New()
	var paths []string
	var infos []fs.FileInfo
	_ = fs.WalkDir(os.DirFS(dir), ".", func(path string, entry fs.DirEntry, err error) error { // An unreadable entry counts as absent.
		if err != nil || path == "." {
			return nil
		}
		isSkipped := strings.HasPrefix(entry.Name(), ".") || entry.Name() == "node_modules"
		if isSkipped && entry.IsDir() {
			return fs.SkipDir
		}
		if info, err := entry.Info(); err == nil && info.Mode().IsRegular() && !isSkipped {
			paths, infos = append(paths, path), append(infos, info)
			fmt.Fprintf(stamps, "%s\x00%s\x00", path, stampOf(info))
		}
		return nil
	})
	stamp, sum := DigestOf(stamps.Sum(nil)), sha256.New()
	if len(paths) == 0 {
		return Fact{}
	} else if stamp == old.Stamp {
		return old
	}
	for i, path := range paths {
		fmt.Fprintf(sum, "%s\x00%d\x00", path, infos[i].Size())
		if infos[i].Size() <= maxHashedPackageFileBytes {
			content, _ := os.ReadFile(filepath.Join(dir, path)) // as above
			sum.Write(content)
		}
	}
	return Fact{Digest: DigestOf(sum.Sum(nil)), Stamp: stamp}
}
