// Package fileref defines file references: small records that stand for files above record-max. Package largefile
// transfers the content, and its DESIGN.md describes the entire mechanism.
package fileref

import (
	"fmt"
	"path"
	"strconv"
	"strings"
)

// Header is the record header that holds an encoded Ref.
const Header = "weir-ref"

// The headers of every record that is a file, whatever its size.
const (
	HeaderPath = "path" // the tap's file from which the record descends
	HeaderDir  = "dir"  // the directory of that file, relative to the fixed part of the tap's pattern
	HeaderName = "name" // the record's own name, relative to HeaderDir
)

// HeaderModTime holds the modification time of the file at HeaderPath, in RFC 3339.
const HeaderModTime = "mtime"

// HeaderVersion holds the version of the file at HeaderPath: a time, a hyphen, and the hash of the tap's record in 16 hex digits.
const HeaderVersion = "weir-file-version"

// HasInputHash reports whether the record from which a tap has made these headers had a body with the given hash.
func HasInputHash(header map[string]string, bodyHash uint64) bool {
	return strings.HasSuffix(header[HeaderVersion], fmt.Sprintf("-%016x", bodyHash))
}

// digestDigits is the length of a digest: 128 bits in hexadecimal.
const digestDigits = 32

// Kind says where a file comes from, and so how long it exists.
type Kind string

const (
	Input  Kind = "input"  // a tap's local file, at HeaderPath
	Object Kind = "object" // a tap's object in a store such as S3, at HeaderPath
	Output Kind = "output" // a program's output, which is deleted when the program's input is acked
)

// Ref identifies a file and the node that serves it.
type Ref struct {
	Kind Kind
	Size int64 // bytes
	// Digest is the hash of the content. For an Object, it is the hash of Version instead.
	Digest string
	Owner  string // the node that has created the reference
	// Version is the store's version of an Object. Otherwise it describes the owner's inode at the time of the hashing.
	Version string
}

// String returns the value for Header.
func (r Ref) String() string {
	return fmt.Sprintf("%s %d %s %s %s", r.Kind, r.Size, r.Digest, r.Owner, r.Version)
}

// Body returns the body of the record. The body is part of the record's ID, so it depends only on the content.
func (r Ref) Body() []byte {
	return fmt.Appendf(nil, "file of %d bytes with digest %s", r.Size, r.Digest)
}

// Of returns the reference in a record's headers. ok is false if there is no valid one.
func Of(header map[string]string) (r Ref, ok bool) {
	text := header[Header]
	if text == "" {
		return Ref{}, false
	}
	fields := strings.SplitN(text, " ", 5)
	if len(fields) != 5 {
		return Ref{}, false
	}
	size, err := strconv.ParseInt(fields[1], 10, 64)
	r = Ref{Kind: Kind(fields[0]), Size: size, Digest: fields[2], Owner: fields[3], Version: fields[4]}
	isDigest := len(r.Digest) == digestDigits && strings.Trim(r.Digest, "0123456789abcdef") == ""
	if err != nil || size < 0 || !isDigest || r.Kind != Input && r.Kind != Object && r.Kind != Output {
		return Ref{}, false
	}
	return r, true
}

// In reports whether a record's headers have a reference. The check is cheap for a record without headers.
func In(header map[string]string) bool { return header != nil && isValid(header) }

func isValid(header map[string]string) bool {
	_, ok := Of(header)
	return ok
}

// Size returns the size of a record's content, which is either its body or the file that it refers to.
func Size(header map[string]string, body []byte) int64 {
	if ref, ok := Of(header); ok {
		return ref.Size
	}
	return int64(len(body))
}

// Describe names the file of a record in a message.
func Describe(header map[string]string) string {
	input, name := header[HeaderPath], header[HeaderName]
	switch ref, _ := Of(header); {
	case input == "":
		return name
	case name != "" && name != path.Base(input):
		return fmt.Sprintf("the output %s for %s", name, input)
	case ref.Kind == Output:
		return "the output for " + input
	}
	return input
}

// Consumer is implemented by the handlers and sinks that can process references. Any other role makes dead letters of them.
type Consumer interface {
	ConsumesFileRefs() bool
}

// Uploader is implemented by the sinks that can have a file stored by the node that has made it.
type Uploader interface {
	// PrefersFileRefs reports whether that node should send a reference even for a file that fits into a record.
	PrefersFileRefs() bool
}

// Retainer is implemented by the emitters that can send references to a program's outputs.
type Retainer interface {
	// RetainFiles must precede the first such output. It arranges for release to be called once no output of the emitter's
	// record is awaited any more. release may run under a lock, and is not called if the role stops first. An error says
	// why the role cannot send references.
	RetainFiles(release func()) error
}
