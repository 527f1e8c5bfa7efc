package postgres

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"weir/internal/base/atomicfile"
)

// journal is the write-ahead log of one generation. It has a file for each page whose records may have been sent and are not all acked.
// One goroutine uses it at a time, except for its receipts.
type journal struct {
	id     int64   // 0: the node has no data directory, and nothing is kept
	prefix string  // of the paths of its files
	pages  []int64 // the number of each page's first record, ascending
	stale  int64   // the pages that begin below this number were left by a reader that was closed; see refresh

	receipts receipts
}

// pageHead begins the file of a page. A mark and the rows follow it. Its fields are exported for encoding/binary.
type pageHead struct {
	Before, RecordMax int64 // as in the cutter
	Rows              int64
	MarkBytes         uint16
	Last              bool // of its round
}

const staleFile = "stale"

// journalOf names a journal. Records of another size would have other numbers, so the size is part of the name.
func journalOf(t tableTap, id int64) *journal {
	sum := sha256.Sum256([]byte(t.partition()))
	name := fmt.Sprintf("%x-%t-%d.", id, t.Block, t.BlockBytes)
	return &journal{id: id, prefix: filepath.Join(t.JournalDir, fmt.Sprintf("%x", sum[:8]), name)}
}

// newJournal begins a journal, and removes that of the generation before.
func newJournal(t tableTap) (*journal, error) {
	if t.JournalDir == "" {
		return &journal{}, nil
	}
	j := journalOf(t, rand.Int64()|1)
	dir := filepath.Dir(j.prefix)
	if err := errors.Join(os.RemoveAll(dir), os.MkdirAll(dir, 0o700)); err != nil {
		return nil, onDisk(err)
	}
	return j, nil
}

// findJournal returns a journal that has pages on this node, or else nil.
func findJournal(t tableTap, id int64) *journal {
	if t.JournalDir == "" {
		return nil
	}
	j := journalOf(t, id)
	files, err := os.ReadDir(filepath.Dir(j.prefix))
	for _, f := range files {
		rest, ours := strings.CutPrefix(f.Name(), filepath.Base(j.prefix))
		if first, err := strconv.ParseInt(rest, 10, 64); ours && err == nil {
			j.pages = append(j.pages, first)
		}
	}
	if err != nil || len(j.pages) == 0 {
		return nil
	}
	slices.Sort(j.pages)
	stale, _ := os.ReadFile(j.prefix + staleFile) // A crash leaves none.
	below, blocks, _ := strings.Cut(string(stale), " ")
	j.stale = number(below)
	for block := range strings.FieldsSeq(blocks) {
		j.receipts.note(number(block), true)
	}
	return j
}

func (j *journal) path(first int64) string { return j.prefix + strconv.FormatInt(first, 10) }

// write makes the page in a cutter durable, before any of it is cut. m is the position before it.
func (j *journal) write(m mark, c *cutter, last bool) error {
	if j.id == 0 {
		return nil
	}
	f, err := os.OpenFile(j.prefix+"new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return onDisk(err)
	}
	position := m.append(nil)
	head := pageHead{Before: c.before, RecordMax: int64(c.recordMax), Rows: c.rows, MarkBytes: uint16(len(position)), Last: last}
	if err = binary.Write(f, binary.LittleEndian, head); err == nil {
		_, err = io.Copy(f, io.MultiReader(bytes.NewReader(position), c.contents()))
	}
	if err = errors.Join(err, atomicfile.WriteAndClose(f, nil, true)); err == nil {
		err = atomicfile.Rename(f.Name(), j.path(m.number), true)
	}
	if err != nil {
		return onDisk(err)
	}
	j.pages = slices.Compact(append(j.pages, m.number)) // It may have replaced a page without rows.
	return nil
}

// read puts a page into a cutter, and returns what write was given.
func (j *journal) read(first int64, c *cutter) (m mark, last bool, err error) {
	f, err := os.Open(j.path(first))
	if err != nil {
		return mark{}, false, err
	}
	defer f.Close()
	m, last, err = readPage(bufio.NewReader(f), c)
	if err == nil && (m.journal != j.id || m.number != first) {
		err = errors.New("it has another page")
	}
	return m, last, err
}

func readPage(r io.Reader, c *cutter) (m mark, last bool, err error) {
	var head pageHead
	if err := binary.Read(r, binary.LittleEndian, &head); err != nil {
		return mark{}, false, err
	}
	position := make([]byte, head.MarkBytes)
	if _, err := io.ReadFull(r, position); err != nil {
		return mark{}, false, err
	}
	c.before = head.Before
	c.recordMax = int(head.RecordMax)
	return parseMark(position), head.Last, c.load(r, head.Rows)
}

// trim removes the pages whose records are all below acked. The last page stays, since a checkpoint may be older than the acks.
func (j *journal) trim(acked int64) {
	for len(j.pages) > 1 && j.pages[1] <= acked && os.Remove(j.path(j.pages[0])) == nil {
		j.pages = j.pages[1:]
		j.receipts.trim(j.pages[0])
	}
}

// markStale notes that the present pages were left by a reader that was closed, and saves the receipts.
func (j *journal) markStale() error {
	text := fmt.Append(nil, slices.Max(j.pages)+1)
	for _, block := range j.receipts.all() {
		text = fmt.Append(text, " ", block)
	}
	if err := atomicfile.Replace(j.prefix+staleFile, text, false); err != nil {
		return onDisk(err)
	}
	return nil
}
