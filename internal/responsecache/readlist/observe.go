package readlist

// This file asks the questions of a role again, and answers those about files and variables.

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"

	"weir/internal/base/platform"
)

const (
	// MaxHashedBytes is the size of the largest file that gets a digest of its content, which takes under a second. Any new
	// modification time of a larger one is a change.
	MaxHashedBytes = 256 << 20
	// saltLength is the number of random characters that precede the digest of a variable.
	saltLength = 16
)

// urlPasswordPattern matches the user (group 1) and the password of a URL.
var urlPasswordPattern = regexp.MustCompile(`(://[^/:@\s]*):[^/\s]*@`)

// A Source is where one role finds what it reads on this machine. It is not safe for concurrent use.
type Source struct {
	Dir string // the pipeline's directory, without links
	// LookUp answers a question about a variable of any kind, or about a table. It returns false if that does not count.
	LookUp func(Key) (value string, counts bool)
	// IsNoCode reports whether the file or directory at an absolute path cannot be part of the role's code.
	IsNoCode func(path string, isDir bool) bool
	// SearchPath returns the directories in which the role's Python finds modules at present. If it is nil or returns none, a module
	// is looked up where it was found.
	SearchPath func() []string

	sites map[string]site // by absolute path
}

// InheritedValue is the Source.LookUp for a Variable that counts.
func InheritedValue(key Key) (value string, counts bool) {
	_, name := key.Split()
	return VariableValue(os.LookupEnv(name)), true
}

// VariableValue returns what counts of a variable. An empty one differs from a missing one.
func VariableValue(value string, isSet bool) string {
	if !isSet {
		return ""
	}
	return "=" + urlPasswordPattern.ReplaceAllString(value, "$1@")
}

// Compare returns the present answers to the questions in recorded, except about things that are gone. It renews the stamps in
// recorded of the files that were only touched.
func (s Source) Compare(recorded Set) Set {
	now := make(Set)
	for key, old := range recorded {
		fact := s.Ask(key, old)
		if fact.Digest != "" {
			now[key] = fact
		}
		if fact.Digest == old.Digest {
			recorded[key] = fact
		}
	}
	return now
}

// Ask returns the present answer to a question, in a form that can be compared with old. The Digest is "" if there is none.
func (s *Source) Ask(key Key, old Fact) (fact Fact) {
	switch kind, name := key.Split(); kind {
	case File:
		fact = s.compareFile(name, old)
	case Listing:
		fact = s.ListingAt(name, math.MaxInt64)
	case Presence:
		fact = s.presence(name)
	case Import:
		fact = s.importedModule(name, old)
	case NodePackage:
		fact = s.nodePackage(name, old)
	case Package:
		fact = s.packageVersion(name)
	default:
		fact = s.saltedValue(key, old)
	}
	fact.IsCertain = old.IsCertain
	return fact
}

// Path returns the absolute path of a name.
func (s Source) Path(name string) string {
	if filepath.IsAbs(name) {
		return name
	}
	return filepath.Join(s.Dir, name)
}

func (s Source) compareFile(name string, old Fact) Fact {
	info, err := os.Stat(s.Path(name))
	switch {
	case err != nil || !info.Mode().IsRegular():
		return Fact{}
	case stampOf(info) == old.Stamp:
		return old
	case isContentDigest(old.Digest):
		return HashFile(s.Path(name), info)
	}
	return Fact{Digest: TimeDigest(info.Size(), info.ModTime().UnixNano()), Stamp: stampOf(info)}
}

// stampOf includes the time of the last change of the inode, because `cp -p` and tar can put another model of the same size and
// modification time in place. It includes the inode, because a link can move to a twin that was written in the same tick of the clock.
func stampOf(info fs.FileInfo) string {
	return fmt.Sprintf("%x-%x-%x-%x", info.Size(), info.ModTime().UnixNano(), platform.ChangeTime(info), info.Sys().(*syscall.Stat_t).Ino)
}

// TimeDigest returns the digest of a file whose content is not hashed.
func TimeDigest(size, modTimeNS int64) string { return fmt.Sprintf("%d-%x", size, modTimeNS) }

func isContentDigest(digest string) bool { return digest != "" && !strings.Contains(digest, "-") }

// HashFile returns the fact for the content of a regular file, whose info must be taken first. It is zero if the file cannot be
// read.
func HashFile(path string, info fs.FileInfo) Fact {
	file, err := os.Open(path)
	if err != nil {
		return Fact{}
	}
	defer file.Close()
	sum := sha256.New()
	if _, err := io.Copy(sum, file); err != nil {
		return Fact{}
	}
	return Fact{Digest: DigestOf(sum.Sum(nil)), Stamp: stampOf(info)}
}

// DigestOf converts the SHA-256 of a file to the form in which package pipefile stores the digests of files.
func DigestOf(contentSum []byte) string {
	sum := sha256.Sum256(contentSum)
	return hex.EncodeToString(sum[:16])
}

// Answers returns the facts for those of the questions that count.
func (s Source) Answers(keys ...Key) Set {
	facts := make(Set)
	for _, key := range keys {
		if fact := s.Ask(key, Fact{}); fact.Digest != "" {
			facts[key] = fact
		}
	}
	return facts
}

func (s Source) saltedValue(key Key, old Fact) Fact {
	value, counts := s.LookUp(key)
	if !counts {
		return Fact{}
	}
	salt, _, hasSalt := strings.Cut(old.Digest, ":")
	if !hasSalt {
		salt = rand.Text()[:saltLength]
	}
	sum := sha256.Sum256([]byte(salt + value))
	return Fact{Digest: fmt.Sprintf("%s:%x", salt, sum[:8])}
}
