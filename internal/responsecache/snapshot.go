package responsecache

import (
	"maps"
	"slices"
	"strings"
)

// Digests maps the names of settings or files to hashes of their content. The name of a file is relative to the project's
// folder if the file is within it. The name of a directory ends in a slash.
type Digests map[string]string

// ChangedIn returns the sorted names that only one of d and other has, or whose digests differ.
func (d Digests) ChangedIn(other Digests) []string {
	names := slices.AppendSeq(slices.Collect(maps.Keys(d)), maps.Keys(other))
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return d[name] == other[name] })
}

// A Snapshot lists what determines the responses of a role, as the machine with the pipeline file sees it. Unlike a
// fingerprint, it can tell what has changed. Data directories store it.
type Snapshot struct {
	Settings Digests `json:"settings,omitempty"` // the command, the URL and the like, without credentials
	Program  Digests `json:"program,omitempty"`  // the scripts, and the files that are shipped with them
	Surroundings
}

// Surroundings holds the files of a Snapshot of which weir does not know whether the program reads or writes them.
type Surroundings struct {
	// Named has the other files and directories that the command names. A change invalidates responses.
	Named Digests `json:"named,omitempty"`
	// Neighbors has the files beside the scripts, in a snapshot of a release up to 0.11.0.
	Neighbors Digests `json:"neighbors,omitempty"`
}

// Edits returns the names of the settings and files whose change keeps the responses of s from applying to next. outputs
// lists the files that the program is known to write, and read has those that it has read or imported.
func (s Snapshot) Edits(next Snapshot, outputs []string, read Digests) []string {
	// A run on a cluster needs modules and models listed under the key files. Listing an unchanged file is no edit.
	program := slices.DeleteFunc(s.Program.ChangedIn(next.Program), func(name string) bool {
		if isWithin(name, outputs) { // Earlier changes of an output file have not invalidated anything.
			return false
		}
		return s.Program[name] == "" && s.covers(name, next.Program[name], read) ||
			next.Program[name] == "" && next.covers(name, s.Program[name], read)
	})
	named := slices.DeleteFunc(s.Named.ChangedIn(next.Named), func(name string) bool { return slices.Contains(outputs, name) })
	return slices.Concat(s.Settings.ChangedIn(next.Settings), program, named)
}

// covers reports whether a file was read with the given digest, or is compared as part of Named.
func (s Surroundings) covers(name, digest string, read Digests) bool {
	return read[name] == digest || isWithin(name, slices.Collect(maps.Keys(s.Named)))
}

// isWithin reports whether paths has the named file, or a directory that contains it.
func isWithin(name string, paths []string) bool {
	return slices.ContainsFunc(paths, func(path string) bool {
		return name == path || strings.HasSuffix(path, "/") && strings.HasPrefix(name, path)
	})
}
