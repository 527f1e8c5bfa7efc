package readlist

// This file finds the present state of files, packages and variables.

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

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

// A Source is where one role finds what it reads on this machine.
type Source struct {
	Dir string // the pipeline's directory, without links
	// LookUp returns the value of a variable of any kind, or false if the role no longer gets it.
	LookUp func(Key) (value string, counts bool)
}

// InheritedValue is the Source.LookUp for a Variable that counts.
func InheritedValue(key Key) (value string, counts bool) {
	_, name := key.Split()
	if value, isSet := os.LookupEnv(name); isSet {
		return "=" + urlPasswordPattern.ReplaceAllString(value, "$1@"), true // An empty variable differs from a missing one.
	}
	return "", true
}

// Compare returns the present state of the things in recorded that still exist. It renews the stamps in recorded of the files
// that were only touched.
func (s Source) Compare(recorded Set) Set {
	now, sites := make(Set), make(map[string]map[string]string)
	for key, old := range recorded {
		var fact Fact
		switch kind, name := key.Split(); kind {
		case File:
			fact = s.compareFile(name, old)
		case Package:
			site := s.Path(filepath.Dir(name))
			if sites[site] == nil {
				sites[site] = packageVersions(site)
			}
			fact.Digest = sites[site][filepath.Base(name)]
		default:
			salt, _, _ := strings.Cut(old.Digest, ":")
			fact = s.observeVariable(key, salt)
		}
		if fact.IsCertain = old.IsCertain; fact.Digest != "" {
			now[key] = fact
		}
		if fact.Digest == old.Digest {
			recorded[key] = fact
		}
	}
	return now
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
// modification time in place.
func stampOf(info fs.FileInfo) string {
	return fmt.Sprintf("%x-%x-%x", info.Size(), info.ModTime().UnixNano(), platform.ChangeTime(info))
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

// Variables returns the facts for those of the variables that count.
func (s Source) Variables(keys ...Key) Set {
	facts := make(Set)
	for _, key := range keys {
		if fact := s.observeVariable(key, rand.Text()[:saltLength]); fact.Digest != "" {
			facts[key] = fact
		}
	}
	return facts
}

func (s Source) observeVariable(key Key, salt string) Fact {
	value, counts := s.LookUp(key)
	if !counts {
		return Fact{}
	}
	sum := sha256.Sum256([]byte(salt + value))
	return Fact{Digest: fmt.Sprintf("%s:%x", salt, sum[:8])}
}
