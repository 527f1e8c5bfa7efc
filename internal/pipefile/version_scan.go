package pipefile

// This file lists and hashes the directories in the version of a role. Every run does that twice, so the cost is bounded.

import (
	"crypto/sha256"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"weir/internal/responsecache/readlist"
)

const (
	// maxScannedEntries limits the entries that are visited below one directory.
	maxScannedEntries = 10_000
	// maxHashedBytes is how much of one file or directory is hashed completely, which takes under a second. A file that does not
	// fit is represented by its size and by sampleCount evenly spaced samples of sampleBytes. Modification times would be
	// cheaper, but change when a project is copied.
	maxHashedBytes           = readlist.MaxHashedBytes
	sampleCount, sampleBytes = 16, 4 << 10
)

// filesBelow returns the files below dir that have a dependencyName and are not hidden. It follows links to files.
func (f *File) filesBelow(dir string) (names []string) {
	visited := 0
	_ = fs.WalkDir(os.DirFS(dir), ".", func(path string, entry fs.DirEntry, err error) error { // An unreadable entry counts as absent.
		if visited++; visited > maxScannedEntries {
			return fs.SkipAll
		}
		if err != nil || path == "." {
			return nil
		}
		name := f.dependencyName(filepath.Join(dir, path))
		switch skip := name == "" || strings.HasPrefix(entry.Name(), "."); {
		case entry.IsDir() && skip:
			return fs.SkipDir
		case !skip && !strings.HasSuffix(name, "/"):
			names = append(names, name)
		}
		return nil
	})
	return names
}

// sampledDigest hashes a file or a directory. For a file within maxHashedBytes, the result equals that of hashFiles.
func (f *File) sampledDigest(name string) string {
	budget := int64(maxHashedBytes)
	hashFile := func(name string) (digest string) {
		size := f.statFile(name).size
		if size > max(budget, sampleCount*sampleBytes) {
			return hashSamples(resolvePath(f.Dir, name), size)
		}
		budget -= size
		digest, _ = f.hashFiles([]string{name})
		return digest
	}
	if !strings.HasSuffix(name, "/") {
		return hashFile(name)
	}
	sum := sha256.New()
	for _, file := range f.filesBelow(resolvePath(f.Dir, name)) {
		fmt.Fprintf(sum, "%q %s\n", file, hashFile(file))
	}
	return fmt.Sprintf("%x", sum.Sum(nil)[:16])
}

// versionDigest is sampledDigest, with the modification time of a file that is too large to be read entirely.
func (f *File) versionDigest(name string) string {
	if version := f.statFile(name); version.size > maxHashedBytes {
		return fmt.Sprint(f.sampledDigest(name), "-", version.modTimeNanos)
	}
	return f.sampledDigest(name)
}

// hashSamples hashes samples of a large file, including its start and its end. It returns "" if the file cannot be read.
func hashSamples(path string, size int64) string {
	file, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer file.Close()
	sum := sha256.New()
	for i := range int64(sampleCount) {
		if _, err := io.Copy(sum, io.NewSectionReader(file, (size-sampleBytes)*i/(sampleCount-1), sampleBytes)); err != nil {
			return ""
		}
	}
	return fmt.Sprintf("%x-%d", sum.Sum(nil)[:16], size)
}
