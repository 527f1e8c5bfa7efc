package pipefile

// This file lists and hashes the directories in the version of a role. Every run does that twice, so the cost is bounded.

import (
	"crypto/sha256"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"weir/internal/pipefile/roleversion"
)

const (
	// maxScannedEntries limits the entries that are visited below one directory.
	maxScannedEntries = 10_000
	// maxNeighbors limits the files beside one script, each of which is stored by name.
	maxNeighbors = 500
	// maxScriptBytes limits the text of a script that is searched for the names of its neighbors.
	maxScriptBytes = 1 << 20
	// maxHashedBytes is how much of one file or directory is hashed completely, which takes under a second. A file that does not
	// fit is represented by its size and by sampleCount evenly spaced samples of sampleBytes. Modification times would be
	// cheaper, but change when a project is copied.
	maxHashedBytes           = 256 << 20
	sampleCount, sampleBytes = 16, 4 << 10
)

// filesBelow returns the files below dir that have a dependencyName and are not hidden. It follows links to files, and enters
// only the subdirectories whose base name enter accepts.
func (f *File) filesBelow(dir string, enter func(base string) bool) (names []string) {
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
		case entry.IsDir() && (skip || !enter(entry.Name())):
			return fs.SkipDir
		case !skip && !strings.HasSuffix(name, "/"):
			names = append(names, name)
		}
		return nil
	})
	return names
}

// neighborFiles returns the files that a role's scripts may load from their own directories: source files, and any file whose
// name a script mentions. Subdirectories and the scripts of other roles count only if they are mentioned.
func (f *File) neighborFiles(role string) (list roleversion.List) {
	scripts, _ := f.commandPaths(role)
	var otherScripts []string
	for other := range f.Roles {
		if other != role {
			found, _ := f.commandPaths(other)
			otherScripts = append(otherScripts, found...)
		}
	}
	for _, script := range scripts {
		path := resolvePath(f.Dir, script)
		text := readScript(path)
		mentions := func(base string) bool { return strings.Contains(text, base) }
		found := f.filesBelow(filepath.Dir(path), mentions)
		for dir := filepath.Dir(filepath.Dir(path)); dir != filepath.Dir(dir); dir = filepath.Dir(dir) { // the enclosing Python packages
			if _, err := os.Stat(filepath.Join(dir, "__init__.py")); err != nil {
				break
			}
			found = append(found, f.filesBelow(dir, mentions)...)
		}
		found = slices.DeleteFunc(found, func(name string) bool {
			base := filepath.Base(name)
			if !IsSourceFile(base) {
				return !mentions(base) || filepath.Ext(base) == "" // A name such as "log" occurs in scripts by chance.
			}
			return slices.Contains(otherScripts, name) && !mentions(strings.TrimSuffix(base, filepath.Ext(base)))
		})
		list.AddFiles(roleversion.Neighbor, found[:min(len(found), maxNeighbors)]...)
	}
	mentioned := f.mentionedSources(role, list.Names(roleversion.Neighbor, 0))
	list.AddFiles(roleversion.Neighbor, mentioned...) // Stored responses then get a warning too.
	list.AddFiles(roleversion.Mentioned, mentioned...)
	return list
}

// mentionedSources returns the source files that a function's script mentions, and that it cannot import. They are among its
// neighbors, or the mention is their path from the script's directory or from the pipeline's.
func (f *File) mentionedSources(role string, neighbors []string) []string {
	script := f.functionScript(role)
	if script == "" {
		return nil
	}
	text := readScript(script)
	names := slices.DeleteFunc(neighbors, func(name string) bool { return !strings.Contains(text, filepath.Base(name)) })
	words := slices.DeleteFunc(fileNamePattern.FindAllString(text, -1), func(word string) bool { return !IsSourceFile(word) })
	for _, word := range words[:min(len(words), maxNeighbors)] {
		for _, dir := range []string{filepath.Dir(script), f.Dir} {
			names = append(names, f.dependencyName(resolvePath(dir, word)), f.dependencyName(filepath.Join(dir, filepath.Base(word))))
		}
	}
	return slices.DeleteFunc(names, func(name string) bool { return !IsSourceFile(name) || moduleLanguage(name) == moduleLanguage(script) })
}

// readScript returns as much of the start of a file as can be read.
func readScript(path string) string {
	file, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer file.Close()
	text, _ := io.ReadAll(io.LimitReader(file, maxScriptBytes))
	return string(text)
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
	for _, file := range f.filesBelow(resolvePath(f.Dir, name), func(string) bool { return true }) {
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
