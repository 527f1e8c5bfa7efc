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
	// maxEntries is the maximum number of files, directories and symlinks in a bundle. A large Python environment has
	// about 40,000.
	maxEntries = 65536
	// maxPathBytes is the maximum length of a path (PATH_MAX on macOS), and maxPathElementBytes that of one element
	// (NAME_MAX).
	maxPathBytes, maxPathElementBytes = 1024, 255
	// maxManifestBytes is enough for maxEntries entries with paths of 180 bytes.
	maxManifestBytes = 16 << 20
	// maxFileBytes keeps the sum of all file sizes within an int64.
	maxFileBytes = 1 << 40

	manifestMagic = "weir bundle 1\n"
)

// The kinds of manifest entry.
const (
	kindFile       = "f"
	kindExecutable = "x" // a file with the executable bit
	kindDir        = "d"
	kindSymlink    = "l"
)

// manifestEntry describes one file, directory or symlink of a bundle. Its name is a relative path, which need not
// be valid UTF-8.
type manifestEntry struct {
	kind, name string
	size       int64  // files only
	hash       string // files only: SHA-256 of the content, in hex
	target     string // symlinks only: the name of another entry, or "."
}

// manifest is the validated list of the contents of a bundle, the set of files that is shipped with a pipeline. The
// hash of the encoded manifest identifies the bundle. Each directory is listed before its contents.
type manifest struct {
	encoded     []byte
	hash        string
	entries     []manifestEntry
	uniqueFiles []manifestEntry // the first entry for each distinct content hash
}

// encodeManifest writes the magic line, and then four NUL-terminated fields per entry: kind, name, size, and hash
// or symlink target.
func encodeManifest(entries []manifestEntry) []byte {
	text := []byte(manifestMagic)
	for _, e := range entries {
		text = fmt.Appendf(text, "%s\x00%s\x00%d\x00%s\x00", e.kind, e.name, e.size, e.hash+e.target) // at most one of hash and target is set
	}
	return text
}

// parseManifest decodes and validates a manifest, which may come from an untrusted source. No path can escape the
// bundle's root, because the parent of each entry must be a directory entry, and each symlink must point to an
// entry that is not a symlink.
func parseManifest(text []byte) (*manifest, error) {
	if len(text) > maxManifestBytes {
		return nil, errManifestTooLarge
	}
	body, ok := strings.CutPrefix(string(text), manifestMagic)
	// The last NUL is followed by an empty field. Any field beyond that one shows that there are too many entries.
	fields := strings.SplitN(body, "\x00", 4*maxEntries+2)
	if len(fields) > 4*maxEntries+1 {
		return nil, errTooManyEntries
	}
	if !ok || len(fields)%4 != 1 || fields[len(fields)-1] != "" {
		// rejectf returns a permanent error, which a retry cannot fix.
		return nil, rejectf("the list of shipped files has a format that this release does not know")
	}
	m := &manifest{encoded: text, hash: hashBytes(text)}
	kinds, sizes := map[string]string{".": kindDir}, make(map[string]int64)
	for ; len(fields) > 1; fields = fields[4:] {
		e, err := parseEntry(fields)
		if err != nil {
			return nil, err
		}
		size, known := sizes[e.hash]
		if kinds[e.name] != "" || kinds[path.Dir(e.name)] != kindDir || known && size != e.size {
			return nil, invalidEntryError(e.name)
		}
		if e.hash != "" && !known {
			sizes[e.hash], m.uniqueFiles = e.size, append(m.uniqueFiles, e)
		}
		kinds[e.name], m.entries = e.kind, append(m.entries, e)
	}
	for _, e := range m.entries {
		if e.kind == kindSymlink && (kinds[e.target] == "" || kinds[e.target] == kindSymlink) {
			return nil, invalidEntryError(e.name)
		}
	}
	return m, nil
}

// parseEntry decodes and validates the entry in the first four fields.
func parseEntry(fields []string) (manifestEntry, error) {
	e := manifestEntry{kind: fields[0], name: fields[1]}
	if err := validatePath(e.name); err != nil {
		return e, err
	}
	ok := e.kind == kindDir
	switch e.kind {
	case kindFile, kindExecutable:
		size, err := strconv.ParseInt(fields[2], 10, 64)
		e.size, e.hash = size, fields[3]
		ok = err == nil && size >= 0 && size <= maxFileBytes && isHash(e.hash)
	case kindSymlink:
		e.target, ok = fields[3], true
	}
	if !ok || e.name != path.Clean(e.name) {
		return e, invalidEntryError(e.name)
	}
	return e, nil
}

var (
	errTooManyEntries   = rejectf("cannot ship more than %d files and directories: ship an archive of them", maxEntries)
	errManifestTooLarge = rejectf("cannot ship files whose list is longer than %d MiB: ship an archive of them", maxManifestBytes>>20)
)

func invalidEntryError(name string) error {
	return rejectf("the list of shipped files has an invalid entry for %q", name)
}

// validatePath rejects a path that is too long, or that could refer to something outside its base directory.
func validatePath(name string) error {
	if len(name) > maxPathBytes {
		return rejectf("cannot ship %.60q...: the name is longer than %d bytes", name, maxPathBytes)
	}
	if path.IsAbs(name) {
		return rejectf("cannot ship %q: the name must be relative to the directory of the pipeline", name)
	}
	for element := range strings.SplitSeq(name, "/") {
		if element == ".." {
			return rejectf("cannot ship %q: a name with .. could lead out of the directory of the pipeline", name)
		}
		if len(element) > maxPathElementBytes {
			return rejectf("cannot ship %.60q...: a part of the name is longer than %d bytes", name, maxPathElementBytes)
		}
	}
	return nil
}

// writeTo writes the encoded manifest with a 4-byte length prefix.
func (m *manifest) writeTo(w io.Writer) error {
	if err := binary.Write(w, binary.BigEndian, uint32(len(m.encoded))); err != nil {
		return err
	}
	_, err := w.Write(m.encoded)
	return err
}

// readManifestBytes reads the output of manifest.writeTo, without parsing it.
func readManifestBytes(r io.Reader) ([]byte, error) {
	var n uint32
	if err := binary.Read(r, binary.BigEndian, &n); err != nil {
		return nil, err
	}
	if n > maxManifestBytes {
		return nil, errManifestTooLarge
	}
	text := make([]byte, n)
	_, err := io.ReadFull(r, text)
	return text, err
}

// sizesByHash returns the size of everything that a node's cache of shipped files stores for the bundle: its distinct
// files, and the manifest itself.
func (m *manifest) sizesByHash() map[string]int64 {
	sizes := map[string]int64{m.hash: int64(len(m.encoded))}
	for _, e := range m.uniqueFiles {
		sizes[e.hash] = e.size
	}
	return sizes
}

func hashBytes(text []byte) string {
	sum := sha256.Sum256(text)
	return hex.EncodeToString(sum[:])
}

// hashReader reads r to its end, and returns the SHA-256 hash in hex and the number of bytes read.
func hashReader(r io.Reader) (hash string, size int64, err error) {
	h := sha256.New()
	size, err = io.Copy(h, r)
	return hex.EncodeToString(h.Sum(nil)), size, err
}

func isHash(text string) bool {
	return len(text) == 2*sha256.Size && strings.Trim(text, "0123456789abcdef") == ""
}
