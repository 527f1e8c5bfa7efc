// Package filecatalog stores the path of each file that a bounded tap has read, and a sample of its lines.
//
// A read history has to fit into the Raft log, so it holds only hashes. The catalog is a local file that adds what is needed to name
// missing input, and to tell a corrected file from a new one. Positions never depend on it, so it is not synced, and errors are ignored.
package filecatalog

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"

	"github.com/zeebo/xxh3"

	"weir/internal/connector/file/read/filepos"
)

const (
	// catalogName is the catalog's name in the tap's directory. Each of its lines is a Entry.
	catalogName = "catalog"
	// A catalog of maxCatalogBytes, which is about 40,000 files, replaces the one named oldCatalogName.
	maxCatalogBytes = 16 << 20
	oldCatalogName  = "catalog.old"
	// sampledLines is how many lines are sampled at each end of a file.
	sampledLines = 12
)

// A Entry describes the text that one reader has read of one file.
type Entry struct {
	Path string `json:"path"`
	// From and To identify the text before the offsets at which the reader started and stopped.
	From filepos.TextID `json:"from,omitzero"`
	To   filepos.TextID `json:"to"`
	// TextLines counts the lines between From and To that are not blank. Releases up to 0.12.0 stored Lines instead, which counts
	// the newlines.
	TextLines int64    `json:"text_lines,omitempty"`
	Lines     int64    `json:"lines,omitempty"`
	Head      []uint32 `json:"head,omitempty"` // hashes of the first lines of the file, without a CSV header
	Tail      []uint32 `json:"tail,omitempty"` // hashes of the last lines before To

	endsMidLine   bool // the last chunk ended within a line
	isLineCounted bool // TextLines includes that line
}

// IsBlank reports whether a line has only white space.
func IsBlank(line []byte) bool {
	return len(line) == 0 || line[0] <= ' ' && len(bytes.TrimLeft(line, " \t\r\n")) == 0
}

// CountTextLines returns how many lines of the file were not blank. The count is not exact if an earlier release has read some of
// them, if the entry of the file's start is lost, or if the file was not read as text.
func (e Entry) CountTextLines() (n int64, isExact bool) {
	n = e.TextLines + e.Lines
	for _, hash := range e.Tail {
		if e.TextLines == 0 && n > 0 && hash == HashLine(nil) {
			n--
		}
	}
	return n, e.Lines == 0 && e.From.Size == 0 && (n > 0 || len(e.Tail) > 0)
}

// countTextLines adds the lines of the next chunk to TextLines. Looking at each of many short lines would slow a copy by a third,
// so it does that only for the first and the last, unless another may be blank.
func (e *Entry) countTextLines(chunk []byte) {
	first, last := bytes.IndexByte(chunk, '\n'), bytes.LastIndexByte(chunk, '\n')
	if first == last || mayHaveBlankLine(chunk[first:last+1]) {
		e.countEachLine(chunk)
		return
	}
	e.countEachLine(chunk[:first+1])
	e.TextLines += int64(bytes.Count(chunk[first+1:], []byte("\n")))
	e.countEachLine(chunk[last+1:])
}

func (e *Entry) countEachLine(chunk []byte) {
	for line := range bytes.Lines(chunk) {
		hasText := e.isLineCounted || !IsBlank(line)
		if hasText && !e.isLineCounted {
			e.TextLines++
		}
		e.isLineCounted = hasText && line[len(line)-1] != '\n'
	}
}

// mayHaveBlankLine is false only if no newline in text is followed by white space. It tests eight bytes at a time.
func mayHaveBlankLine(text []byte) bool {
	const ones, highBits = 0x0101010101010101, 0x8080808080808080
	for ; len(text) > 8; text = text[8:] {
		zeroAtNewline, next := binary.LittleEndian.Uint64(text)^('\n'*ones), binary.LittleEndian.Uint64(text[1:])
		isNewline, isBeforeSpace := (zeroAtNewline-ones)&^zeroAtNewline, (next-(' '+1)*ones)&^next
		if isNewline&isBeforeSpace&highBits != 0 {
			return true
		}
	}
	for i := 1; i < len(text); i++ {
		if text[i-1] == '\n' && text[i] <= ' ' {
			return true
		}
	}
	return false
}

// HashLine returns the hash by which a sample stores a line.
func HashLine(line []byte) uint32 { return uint32(xxh3.Hash(bytes.TrimRight(line, "\r\n"))) }

// AddText extends the entry by the next chunk of the file, which ends at end. Lines that span two chunks are not sampled.
func (e *Entry) AddText(chunk []byte, end filepos.TextID, hasHeader bool) {
	skipFirstLine := e.endsMidLine || hasHeader && e.To.Size == 0
	e.To, e.endsMidLine = end, !bytes.HasSuffix(chunk, []byte("\n"))
	e.countTextLines(chunk)
	if chunk = chunk[:lastLineStart(chunk)]; skipFirstLine {
		_, chunk, _ = bytes.Cut(chunk, []byte("\n"))
	}
	for line := range bytes.Lines(chunk) {
		if e.From.Size > 0 || len(e.Head) == sampledLines {
			break
		}
		e.Head = append(e.Head, HashLine(line))
	}
	tailStart := len(chunk)
	for i := 0; i < sampledLines && tailStart > 0; i++ {
		tailStart = lastLineStart(chunk[:tailStart-1])
	}
	for line := range bytes.Lines(chunk[tailStart:]) {
		e.Tail = append(e.Tail, HashLine(line))
	}
	e.Tail = slices.Delete(e.Tail, 0, max(len(e.Tail)-sampledLines, 0))
}

// lastLineStart returns the offset after the last newline, or 0. bytes.LastIndexByte is not vectorized, and so is slow for long lines.
func lastLineStart(text []byte) int {
	const windowBytes = 1 << 10
	for len(text) > windowBytes && bytes.IndexByte(text[len(text)-windowBytes:], '\n') < 0 {
		text = text[:len(text)-windowBytes]
	}
	return bytes.LastIndexByte(text, '\n') + 1
}

// Save stores the entry in the catalog in dir, unless dir is "" or nothing was read.
func (e Entry) Save(dir string) {
	if dir == "" || e.To.Size <= e.From.Size {
		return
	}
	path := filepath.Join(dir, catalogName)
	if info, err := os.Stat(path); err != nil {
		_ = os.MkdirAll(dir, 0o700)
	} else if info.Size() >= maxCatalogBytes {
		_ = os.Rename(path, filepath.Join(dir, oldCatalogName))
	}
	if f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600); err == nil {
		_ = json.NewEncoder(f).Encode(e)
		_ = f.Close()
	}
}

// A Catalog indexes the entries of catalog files.
type Catalog struct {
	ByText map[filepos.TextID]Entry
	ByPath map[uint32]Entry // the newest entry for each Departed.pathHash
	// IsContinued has the texts after which a later reader has read on.
	IsContinued map[filepos.TextID]bool
}

// Load reads the catalogs in dirs. It joins the entries of a file that was read in several portions.
func Load(dirs []string) Catalog {
	c := Catalog{make(map[filepos.TextID]Entry), make(map[uint32]Entry), make(map[filepos.TextID]bool)}
	for _, dir := range dirs {
		older, _ := os.ReadFile(filepath.Join(dir, oldCatalogName))
		newer, _ := os.ReadFile(filepath.Join(dir, catalogName))
		for line := range bytes.Lines(append(older, newer...)) {
			var e Entry
			if json.Unmarshal(line, &e) != nil {
				continue
			}
			pathHash := uint32(filepos.HashPath(e.Path))
			c.IsContinued[e.From] = true
			if earlier, isAdjacent := c.ByText[e.From]; isAdjacent {
				e.From, e.Head = earlier.From, earlier.Head
				e.Lines, e.TextLines = earlier.Lines+e.Lines, earlier.TextLines+e.TextLines
			} else if e.From.Size > 0 {
				e.Head = c.ByPath[pathHash].Head
			}
			c.ByPath[pathHash], c.ByText[e.To] = e, e
		}
	}
	return c
}

// Find returns the entry for the text that was read of f, or else the newest entry for its path, or else a zero entry.
func (c Catalog) Find(f filepos.Departed) (_ Entry, isSameText bool) {
	if e := c.ByPath[f.PathHash]; e.To == f.TextID() { // Several files may have this text.
		return e, true
	}
	if e, known := c.ByText[f.TextID()]; known {
		return e, true
	}
	return c.ByPath[f.PathHash], false
}
