// Package readlist defines the facts that weir records about what a role has read. Each is a question that the role has asked, and
// the answer that it got. The next run asks again. Facts are the part of a role's version that no pipeline file shows, and
// internal/worker/readwatch/DESIGN.md follows one from the process to the next run's decision.
package readlist

import (
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// MaxFacts limits a Set. Each run compares all facts, which takes about 20 ms at this size.
const MaxFacts = 5000

// A Kind is a kind of question.
type Kind string

// The kinds. A path is relative to the pipeline's directory if it lies in the watched folder, and otherwise absolute.
const (
	File     Kind = "file"     // the content of a file, by the path that the role has given
	Listing  Kind = "listing"  // the names in a directory
	Presence Kind = "presence" // whether a path exists that the role has not found
	// Import asks which files provide a top-level module of Python. The name starts with a directory only if the function has itself
	// added that to its search path, or has run on another machine.
	Import      Kind = "import"
	NodePackage Kind = "node-package" // the files of a package, by the path of its directory in node_modules
	Package     Kind = "package"      // the version of a Python distribution, as SITE/NAME; only in data of release 0.12.0
	Variable    Kind = "variable"     // one that the role has inherited
	DotEnv      Kind = "dotenv"       // a variable in a file such as .env, as PATH/NAME
	Parameter   Kind = "parameter"    // a variable of the pipeline file that may or may not be a credential, such as SORT_KEY
	Arguments   Kind = "arguments"    // those of a script that calls map, named by the variable that carries them
	Table       Kind = "table"        // the rows of the table of a lookup in Postgres

	// PythonChild is only the kind of a Notice: the function has started a Python program, which reports nothing.
	PythonChild Kind = "python-child"
)

// Unanswered is the Digest of a question that another machine has asked of its copy of the project. That copy lacks what was not
// shipped, so the machine with the data directory supplies the answer.
const Unanswered = "unanswered"

// A Key is a question, as KIND:NAME.
type Key string

// KeyOf returns the Key of a question.
func KeyOf(kind Kind, name string) Key { return Key(string(kind) + ":" + name) }

// Split is the inverse of KeyOf.
func (k Key) Split() (Kind, string) {
	kind, name, _ := strings.Cut(string(k), ":")
	return Kind(kind), name
}

// nodeModulesPattern matches what precedes the name of a package in its path.
var nodeModulesPattern = regexp.MustCompile(`^.*node_modules/`)

// String returns the name for messages.
func (k Key) String() string {
	switch kind, name := k.Split(); kind {
	case File, Presence:
		return name
	case Listing:
		return "directory " + name
	case Import, Package:
		return "package " + filepath.Base(name)
	case NodePackage:
		return "package " + nodeModulesPattern.ReplaceAllString(name, "")
	case DotEnv:
		return "variable " + filepath.Base(name) + " in " + filepath.Dir(name)
	case Table:
		return "table " + name
	case Arguments:
		return "the script's arguments"
	default:
		return "variable " + name
	}
}

// A Fact is the answer that a role has got.
type Fact struct {
	// Digest differs between two answers. It is salted for a variable, which may be secret.
	Digest string `json:"digest"`
	// Stamp has the size, the times and the inode of a file. While they stay the same, the file is not read again.
	Stamp string `json:"stamp,omitempty"`
	// IsCertain is set if a Python function has reported the question, as it does its writes. A watcher names no process.
	IsCertain bool `json:"is_certain,omitempty"`
}

// A Set has the facts on which some results or stored responses depend.
type Set map[Key]Fact

// Add adds the facts that s lacks, and reports whether they all fit. An earlier fact stays, since results have come from it.
func (s *Set) Add(facts Set) (fits bool) {
	fits = true
	for _, key := range slices.Sorted(maps.Keys(facts)) {
		fact, exists := (*s)[key]
		if !exists && len(*s) >= MaxFacts {
			fits = false
			continue
		}
		if !exists {
			fact = facts[key]
		}
		if fact.IsCertain = fact.IsCertain || facts[key].IsCertain; *s == nil {
			*s = make(Set)
		}
		(*s)[key] = fact
	}
	return fits
}

// ChangedIn returns the sorted keys that now has with another digest. A thing that is gone has not changed.
func (s Set) ChangedIn(now Set) (keys []Key) {
	for key, fact := range s {
		if present, exists := now[key]; exists && present.Digest != fact.Digest {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys
}

// FileDigests returns the digest of each file, by its path.
func (s Set) FileDigests() map[string]string {
	digests := make(map[string]string)
	for key, fact := range s {
		if kind, name := key.Split(); kind == File {
			digests[name] = fact.Digest
		}
	}
	return digests
}

// OfFiles returns the facts for files of which an earlier release has stored digests. It leaves out those that skip reports, and
// those of which only samples were hashed.
func OfFiles(digests map[string]string, skip func(name string) bool) Set {
	facts := make(Set)
	for name, digest := range digests {
		if isContentDigest(digest) && !skip(name) {
			facts[KeyOf(File, name)] = Fact{Digest: digest}
		}
	}
	return facts
}

// A Write has bits that say how a file was written during a run.
type Write uint8

const (
	// Modified means that some process has changed the file.
	Modified Write = 1 << iota
	// Writable means that a function has opened the file for writing, or that some process has done so without changing it.
	Writable
	// AfterRead means that the file had been read before it was modified, as either a cache or an edited prompt has.
	AfterRead
	// Passed means that a function has given the path to a library or a program, which may read or write it.
	Passed
)

// A Report has what is new about a role on one node. It may safely be repeated.
type Report struct {
	Facts  Set           `json:"facts,omitempty"`
	Writes map[Key]Write `json:"writes,omitempty"`
	// Gap says why the facts are incomplete, or is "".
	Gap string `json:"gap,omitempty"`
}

// A Notice is what the runner of a function sends when it first asks a question.
type Notice struct {
	Kind Kind `json:"kind"`
	// Name is an absolute path, except for variables and arguments. For an Import, it is that of a top-level module, without a
	// suffix. For a DotEnv, it is that of the file.
	Name string `json:"name"`
	// Size and ModTimeNS describe a file as it was opened for reading, or Passed. One that was opened for writing has only a Write.
	Size      int64 `json:"size"`
	ModTimeNS int64 `json:"mod_time_ns"`
	Write     Write `json:"write"`
	// TimeMS is when a directory was listed, in milliseconds since 1970. A runner sends its notices only when the call ends.
	TimeMS int64 `json:"time_ms"`
	// IsOnSearchPath is set if an Import was found in a directory that the interpreter searches by itself.
	IsOnSearchPath bool `json:"is_on_search_path"`
}
