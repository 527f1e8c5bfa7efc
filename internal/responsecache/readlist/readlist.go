// Package readlist defines the facts that weir records about what a role has read, and compares them with the present. They are
// the part of a role's version that no pipeline file shows. internal/worker/readwatch/DESIGN.md follows one from the process to
// the next run's decision.
package readlist

import (
	"maps"
	"path/filepath"
	"slices"
	"strings"
)

// MaxFacts limits a Set. Each run compares all facts, which takes about 20 ms at this size.
const MaxFacts = 5000

// A Kind is a kind of thing that a role can read.
type Kind string

// The kinds. A path is relative to the pipeline's directory if it lies in the watched folder, and otherwise absolute.
const (
	File      Kind = "file"      // named by its path
	Package   Kind = "package"   // a Python distribution, named by the path of its site-packages, a slash and its name
	Variable  Kind = "variable"  // one that a function has inherited
	Parameter Kind = "parameter" // a variable of the pipeline file that may or may not be a credential, such as SORT_KEY
	Arguments Kind = "arguments" // those of a script that calls map, named by the variable that carries them
)

// A Key names one thing, as KIND:NAME.
type Key string

// KeyOf returns the Key of a thing.
func KeyOf(kind Kind, name string) Key { return Key(string(kind) + ":" + name) }

// Split is the inverse of KeyOf.
func (k Key) Split() (Kind, string) {
	kind, name, _ := strings.Cut(string(k), ":")
	return Kind(kind), name
}

// String returns the name for messages.
func (k Key) String() string {
	switch kind, name := k.Split(); kind {
	case File:
		return name
	case Package:
		return "package " + filepath.Base(name)
	case Arguments:
		return "the script's arguments"
	default:
		return "variable " + name
	}
}

// A Fact is the state in which a role has read a thing.
type Fact struct {
	// Digest differs between two states. It is the version of a package, and is salted for a variable, which may be secret.
	Digest string `json:"digest"`
	// Stamp has the size and the times of a file. While they stay the same, the file is not read again.
	Stamp string `json:"stamp,omitempty"`
	// IsCertain is set if the role's own process has reported the file. A watcher does not know who has opened it.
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
)

// A Report has what is new about a role on one node. It may safely be repeated.
type Report struct {
	Facts  Set           `json:"facts,omitempty"`
	Writes map[Key]Write `json:"writes,omitempty"`
	// Gap says why the facts are incomplete, or is "".
	Gap string `json:"gap,omitempty"`
}

// A Notice is what the runner of a Python function sends when it first uses something.
type Notice struct {
	Kind Kind `json:"kind"`
	// Name is an absolute path for a File. For a Package, it is that of a top-level module, without a suffix.
	Name string `json:"name"`
	// Size and ModTimeNS describe a file as it was opened for reading. A file that was opened for writing has a Write instead.
	Size      int64 `json:"size"`
	ModTimeNS int64 `json:"mod_time_ns"`
	Write     Write `json:"write"`
}
