package ship

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"io"
	"path"
	"strconv"
	"strings"
)

const (
	// entriesMax is how many files, directories and links a bundle may have. A large Python environment has about 40,000.
	entriesMax = 65536
	// nameBytesMax is the longest name, in bytes: PATH_MAX of macOS. partBytesMax is the longest part of one: NAME_MAX.
	nameBytesMax, partBytesMax = 1024, 255
	// manifestBytesMax holds entriesMax entries with names of 180 bytes.
	manifestBytesMax = 16 << 20
	// fileBytesMax keeps the sum of all sizes within an int64.
	fileBytesMax = 1 << 40

	manifestHead = "weir bundle 1\n"
)

// The kinds of entry.
const (
	kindFile    = "f"
	kindProgram = "x" // a file with the executable bit
	kindDir     = "d"
	kindLink    = "l"
)

// entry is a name in a bundle. Names are bytes, and need not be UTF-8.
type entry struct {
	kind, name string
	size       int64  // of a file
	hash       string // of a file
	target     string // of a link: the name of another entry, or "."
}

// manifest is a checked list of entries, in which each directory comes before what it holds.
type manifest struct {
	text    []byte
	hash    string
	entries []entry
	files   []entry // the first entry of each content
}

// encode writes four fields for each entry, each ended by a zero byte.
func encode(entries []entry) []byte {
	text := []byte(manifestHead)
	for _, e := range entries {
		text = fmt.Appendf(text, "%s\x00%s\x00%d\x00%s\x00", e.kind, e.name, e.size, e.hash+e.target)
	}
	return text
}

// parse checks a manifest. Since the parent of each entry is a directory and each link names an entry, no path leads out.
func parse(text []byte) (*manifest, error) {
	if len(text) > manifestBytesMax {
		return nil, errLongManifest
	}
	body, ok := strings.CutPrefix(string(text), manifestHead)
	fields := strings.SplitN(body, "\x00", 4*entriesMax+2)
	if len(fields) > 4*entriesMax+1 {
		return nil, errTooMany
	}
	if !ok || len(fields)%4 != 1 || fields[len(fields)-1] != "" {
		return nil, refuse("the list of shipped files has a format that this release does not know")
	}
	m := &manifest{text: text, hash: hashOf(text)}
	kinds, sizes := map[string]string{".": kindDir}, make(map[string]int64)
	for ; len(fields) > 1; fields = fields[4:] {
		e, err := parseEntry(fields)
		if err != nil {
			return nil, err
		}
		size, known := sizes[e.hash]
		if kinds[e.name] != "" || kinds[path.Dir(e.name)] != kindDir || known && size != e.size {
			return nil, badEntry(e.name)
		}
		if e.hash != "" && !known {
			sizes[e.hash], m.files = e.size, append(m.files, e)
		}
		kinds[e.name], m.entries = e.kind, append(m.entries, e)
	}
	for _, e := range m.entries {
		if e.kind == kindLink && (kinds[e.target] == "" || kinds[e.target] == kindLink) {
			return nil, badEntry(e.name)
		}
	}
	return m, nil
}

func parseEntry(fields []string) (entry, error) {
	e := entry{kind: fields[0], name: fields[1]}
	if err := checkName(e.name); err != nil {
		return e, err
	}
	ok := e.kind == kindDir
	switch e.kind {
	case kindFile, kindProgram:
		size, err := strconv.ParseInt(fields[2], 10, 64)
		e.size, e.hash = size, fields[3]
		ok = err == nil && size >= 0 && size <= fileBytesMax && isHash(e.hash)
	case kindLink:
		e.target, ok = fields[3], true
	}
	if !ok || e.name != path.Clean(e.name) {
		return e, badEntry(e.name)
	}
	return e, nil
}

var (
	errTooMany      = refuse("cannot ship more than %d files and directories: ship an archive of them", entriesMax)
	errLongManifest = refuse("cannot ship files whose list is longer than %d MiB: ship an archive of them", manifestBytesMax>>20)
)

func badEntry(name string) error {
	return refuse("the list of shipped files has an invalid entry for %q", name)
}

// checkName refuses what is too long, or could name something outside a directory.
func checkName(name string) error {
	if len(name) > nameBytesMax {
		return refuse("cannot ship %.60q...: the name is longer than %d bytes", name, nameBytesMax)
	}
	if path.IsAbs(name) {
		return refuse("cannot ship %q: the name must be relative to the directory of the pipeline", name)
	}
	for part := range strings.SplitSeq(name, "/") {
		if part == ".." {
			return refuse("cannot ship %q: a name with .. could lead out of the directory of the pipeline", name)
		}
		if len(part) > partBytesMax {
			return refuse("cannot ship %.60q...: a part of the name is longer than %d bytes", name, partBytesMax)
		}
	}
	return nil
}

// writeTo writes the manifest behind its length.
func (m *manifest) writeTo(w io.Writer) error {
	if err := binary.Write(w, binary.BigEndian, uint32(len(m.text))); err != nil {
		return err
	}
	_, err := w.Write(m.text)
	return err
}

// readText reads what writeTo wrote.
func readText(r io.Reader) ([]byte, error) {
	var n uint32
	if err := binary.Read(r, binary.BigEndian, &n); err != nil {
		return nil, err
	}
	if n > manifestBytesMax {
		return nil, errLongManifest
	}
	text := make([]byte, n)
	_, err := io.ReadFull(r, text)
	return text, err
}

// sizes returns the size of all that a cache holds of the bundle, by hash.
func (m *manifest) sizes() map[string]int64 {
	sizes := map[string]int64{m.hash: int64(len(m.text))}
	for _, e := range m.files {
		sizes[e.hash] = e.size
	}
	return sizes
}

func hashOf(text []byte) string {
	sum := sha256.Sum256(text)
	return hex.EncodeToString(sum[:])
}

// hashAll reads r to its end.
func hashAll(r io.Reader) (hash string, size int64, err error) {
	h := sha256.New()
	size, err = io.Copy(h, r)
	return hex.EncodeToString(h.Sum(nil)), size, err
}

func isHash(text string) bool {
	return len(text) == 2*sha256.Size && strings.Trim(text, "0123456789abcdef") == ""
}
