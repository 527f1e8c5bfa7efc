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

// pageJournal is the write-ahead log of a tap that reads a table. Sinks recognize a duplicate by its record number and
// the hash of its body, so a restarted reader must produce the same records under the same numbers, even though the
// table may have changed. The reader therefore syncs each page (the rows of one SELECT) to the journal before it emits
// any of them, and the next reader replays those pages.
//
// The tap reads the rows in the order of some columns, its cursor. It does so in rounds: each round fixes an upper limit
// for the cursor, and reads pages until it gets there.
//
// A journal belongs to one generation, that is, one numbering of the tap's records. It has a file for each page
// whose records may have been sent and are not all acked yet.
//
// A pageJournal is not safe for concurrent use, except for its field ackedBlocks.
type pageJournal struct {
	// id identifies the journal in positions. It is 0 if the node has no data directory, and nothing is stored then.
	id         int64
	pathPrefix string  // common prefix of the paths of the journal's files
	pageStarts []int64 // number of the first record of each page, in ascending order
	// staleBelow marks the pages that start below this record number as stale. They were left by a reader that was closed
	// rather than crashed, perhaps because of a bad row that the user has corrected since. A replay therefore reads their
	// rows from the table again.
	staleBelow int64

	// ackedBlocks lists the blocks (records of several rows) that were acked with exactly the rows that the journal has. A
	// replay must emit them unchanged even from a stale page, because one changed row would give a block a new ID, and sinks
	// would store all its rows again. It also tracks blocks that were sent with changed rows, so as to ignore their acks.
	ackedBlocks ackedBlocks
}

// pageHeader starts the file of a page. It is followed by the tap's encoded position at the start of the page, which is
// MarkBytes long, and then by the rows. The fields are exported for encoding/binary.
type pageHeader struct {
	// Before is a byte count: the total size of all records of earlier pages, which recordFramer calls bytesFramed.
	// RecordMax is the size limit of a record. Both determine how the page's rows are grouped into blocks.
	Before, RecordMax int64
	Rows              int64  // number of rows in the page
	MarkBytes         uint16 // length of the encoded position, in bytes
	Last              bool   // the page is the last of its round
}

// staleFileSuffix names the file that markStale writes.
const staleFileSuffix = "stale"

// journalWithID returns the journal with the given ID, without touching the disk. The block settings are part of
// the file names, because records of a different size would be numbered differently.
func journalWithID(t tableTap, id int64) *pageJournal {
	sum := sha256.Sum256([]byte(t.partitionName()))
	name := fmt.Sprintf("%x-%t-%d.", id, t.Block, t.BlockBytes)
	return &pageJournal{id: id, pathPrefix: filepath.Join(t.JournalDir, fmt.Sprintf("%x", sum[:8]), name)}
}

// createJournal starts an empty journal, and removes the journal of the previous generation.
func createJournal(t tableTap) (*pageJournal, error) {
	if t.JournalDir == "" {
		return &pageJournal{}, nil
	}
	j := journalWithID(t, rand.Int64()|1) // the ID must not be 0
	dir := filepath.Dir(j.pathPrefix)
	if err := errors.Join(os.RemoveAll(dir), os.MkdirAll(dir, 0o700)); err != nil {
		return nil, wrapDiskError(err)
	}
	return j, nil
}

// findJournal opens the journal with the given ID. It returns nil if this node has no pages of that journal.
func findJournal(t tableTap, id int64) *pageJournal {
	if t.JournalDir == "" {
		return nil
	}
	j := journalWithID(t, id)
	files, err := os.ReadDir(filepath.Dir(j.pathPrefix))
	for _, f := range files {
		suffix, hasPrefix := strings.CutPrefix(f.Name(), filepath.Base(j.pathPrefix))
		if first, err := strconv.ParseInt(suffix, 10, 64); hasPrefix && err == nil {
			j.pageStarts = append(j.pageStarts, first)
		}
	}
	if err != nil || len(j.pageStarts) == 0 {
		return nil
	}
	slices.Sort(j.pageStarts)
	stale, _ := os.ReadFile(j.pathPrefix + staleFileSuffix) // The file does not exist after a crash.
	staleBelowText, ackedBlocksText, _ := strings.Cut(string(stale), " ")
	j.staleBelow = parseInt(staleBelowText)
	for block := range strings.FieldsSeq(ackedBlocksText) {
		// The stale file lists only acked blocks. The argument false would add a block that was sent with changed rows.
		j.ackedBlocks.addIfAbsent(parseInt(block), true)
	}
	return j
}

func (j *pageJournal) pagePath(first int64) string {
	return j.pathPrefix + strconv.FormatInt(first, 10)
}

// writePage durably stores the page held by framer, which groups rows into records. It must be called before any record
// is taken from the page. pos is the position before the page's first row.
func (j *pageJournal) writePage(pos tablePosition, framer *recordFramer, lastInRound bool) error {
	if j.id == 0 {
		return nil
	}
	f, err := os.OpenFile(j.pathPrefix+"new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return wrapDiskError(err)
	}
	encodedPos := pos.appendTo(nil)
	header := pageHeader{Before: framer.bytesFramed, RecordMax: int64(framer.maxRecordBytes), Rows: framer.rowCount,
		MarkBytes: uint16(len(encodedPos)), Last: lastInRound}
	if err = binary.Write(f, binary.LittleEndian, header); err == nil {
		_, err = io.Copy(f, io.MultiReader(bytes.NewReader(encodedPos), framer.contents()))
	}
	// Sync the file, and then its new name.
	if err = errors.Join(err, atomicfile.WriteAndClose(f, nil, true)); err == nil {
		err = atomicfile.Rename(f.Name(), j.pagePath(pos.nextRecord), true)
	}
	if err != nil {
		return wrapDiskError(err)
	}
	j.pageStarts = slices.Compact(append(j.pageStarts, pos.nextRecord)) // The page may have replaced an empty one with the same number.
	return nil
}

// readPage loads the page that starts at record number first into framer. It returns the values that were passed
// to writePage.
func (j *pageJournal) readPage(first int64, framer *recordFramer) (pos tablePosition, lastInRound bool, err error) {
	f, err := os.Open(j.pagePath(first))
	if err != nil {
		return tablePosition{}, false, err
	}
	defer f.Close()
	pos, lastInRound, err = decodePage(bufio.NewReader(f), framer)
	if err == nil && (pos.journalID != j.id || pos.nextRecord != first) {
		err = errors.New("it has another page")
	}
	return pos, lastInRound, err
}

// decodePage parses the contents of a page file, and loads its rows into framer.
func decodePage(r io.Reader, framer *recordFramer) (pos tablePosition, lastInRound bool, err error) {
	var header pageHeader
	if err := binary.Read(r, binary.LittleEndian, &header); err != nil {
		return tablePosition{}, false, err
	}
	encodedPos := make([]byte, header.MarkBytes)
	if _, err := io.ReadFull(r, encodedPos); err != nil {
		return tablePosition{}, false, err
	}
	framer.bytesFramed = header.Before
	framer.maxRecordBytes = int(header.RecordMax)
	return parseTablePosition(encodedPos), header.Last, framer.load(r, header.Rows)
}

// removeAckedPages removes the pages whose record numbers are all below ackedBelow. The last page is always retained.
// The checkpoint may lag behind the acks, and a reader that resumes from it needs at least one page to find the journal.
func (j *pageJournal) removeAckedPages(ackedBelow int64) {
	for len(j.pageStarts) > 1 && j.pageStarts[1] <= ackedBelow && os.Remove(j.pagePath(j.pageStarts[0])) == nil {
		j.pageStarts = j.pageStarts[1:]
		j.ackedBlocks.deleteBelow(j.pageStarts[0])
	}
}

// markStale records on disk that the current pages were left by a reader that was closed, as opposed to one that
// crashed. The file holds staleBelow and then the numbers of the acked blocks, separated by spaces.
func (j *pageJournal) markStale() error {
	text := fmt.Append(nil, slices.Max(j.pageStarts)+1)
	for _, block := range j.ackedBlocks.ackedUnchanged() {
		text = fmt.Append(text, " ", block)
	}
	if err := atomicfile.Replace(j.pathPrefix+staleFileSuffix, text, false); err != nil { // without fsync
		return wrapDiskError(err)
	}
	return nil
}
