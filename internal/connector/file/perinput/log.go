package perinput

// This file stores the log that the package comment describes.
//
// An entry is a line of JSON, which is appended in one write. A sink syncs the log before it commits anything that depends on
// it. A power failure can thus lose only entries that no sink has acted on.

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sort"
	"time"

	"weir/internal/base/atomicfile"
	"weir/internal/connector/filetable"
)

// logHeader is the first entry of a log.
type logHeader struct {
	Gen uint64
	// StartedAt, in Unix nanoseconds, is the filetable.Version.ReadAt of all files in the log.
	StartedAt int64
	// Sinks names the roles that publish the files. SettingsDigest covers their settings, and those of the tap.
	Sinks          []string
	SettingsDigest uint64
}

// File is an input file.
type File struct {
	Path        string
	Name        string // the value of {input}
	Fingerprint uint64 // a hash of the file's metadata
}

// loggedInput is what a log has about one file.
type loggedInput struct {
	File
	index    int    // in inputLog.inputs
	firstSeq uint64 // the sequence number of the file's first record. A file without records shares it with the next one.
	schema   []byte // the columns of a Parquet file, if a sink has `types: input`

	// size and crc describe the file's text, and are valid once isRead is set.
	isRead bool
	size   int64
	crc    uint32

	isAcked    bool
	finishedBy []string // the sinks that have logged "finish"
	isLost     bool     // one of those sinks had to discard its rows
	dataError  string   // why, if the rows themselves were the cause
}

// inputLog is an open log. Appending is safe for concurrent use, and changes the fields only at the next refresh.
type inputLog struct {
	logHeader
	sources []uint64 // the values of stream.ID.Source under which the generation was read
	inputs  []*loggedInput
	// acked lists the inputs in the order in which they were acked.
	acked []*loggedInput

	table  *filetable.Table
	file   *os.File
	offset int64 // of the first line that refresh has not applied
}

// logEntry is the stored form of an entry. Paths are bytes, because JSON would alter text that is not UTF-8.
type logEntry struct {
	Kind        string
	Header      *logHeader `json:",omitempty"`
	Source      uint64     `json:",omitempty"`
	Index       int        `json:",omitempty"`
	Path, Name  []byte     `json:",omitempty"`
	Fingerprint uint64     `json:",omitempty"`
	FirstSeq    uint64     `json:",omitempty"`
	Schema      []byte     `json:",omitempty"`
	SameSchema  bool       `json:",omitempty"` // the file has the Schema of the one before it
	Size        int64      `json:",omitempty"`
	CRC         uint32     `json:",omitempty"`
	Sink        string     `json:",omitempty"`
	IsLost      bool       `json:",omitempty"`
	DataError   string     `json:",omitempty"`
}

// The values of logEntry.Kind.
const (
	kindHeader = "header"
	kindSource = "source"
	kindBegin  = "begin"
	kindEnd    = "end"
	kindAck    = "ack"
	kindFinish = "finish"
)

func logPath(t *filetable.Table, tap string) string {
	return filepath.Join(t.PerInputDir(), tap+".log")
}

func retiredLogPath(t *filetable.Table, gen uint64) string {
	return filepath.Join(t.PerInputDir(), fmt.Sprintf("%016x.retired", gen))
}

// createLog starts a tap's log for a new generation, in place of any other.
func createLog(t *filetable.Table, tap string, header logHeader) (*inputLog, error) {
	header.StartedAt = time.Now().UnixNano()
	line, _ := json.Marshal(logEntry{Kind: kindHeader, Header: &header}) // cannot fail for these types
	if err := os.MkdirAll(t.PerInputDir(), 0o700); err != nil {
		return nil, err
	}
	if err := atomicfile.Replace(logPath(t, tap), append(line, '\n'), true); err != nil {
		return nil, err
	}
	return openLog(t, tap)
}

// openLog returns the log of a tap's unfinished generation, or nil if there is none.
func openLog(t *filetable.Table, tap string) (*inputLog, error) { return openLogAt(t, logPath(t, tap)) }

func openLogAt(t *filetable.Table, path string) (*inputLog, error) {
	file, err := os.OpenFile(path, os.O_RDWR|os.O_APPEND, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	l := &inputLog{table: t, file: file}
	if err := l.refresh(); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return l, nil
}

// retire durably ends the log's generation.
func (l *inputLog) retire() error {
	if err := l.sync(); err != nil {
		return err
	}
	return atomicfile.Rename(l.file.Name(), retiredLogPath(l.table, l.Gen), true)
}

// isRetired reports whether the log has been retired or replaced since it was opened.
func (l *inputLog) isRetired() bool {
	opened, openedErr := l.file.Stat()
	atPath, err := os.Stat(l.file.Name())
	return errors.Is(err, fs.ErrNotExist) || err == nil && openedErr == nil && !os.SameFile(opened, atPath)
}

// sync makes the entries of all writers durable.
func (l *inputLog) sync() error { return atomicfile.Sync(l.file) }

// close closes the log, which may be nil.
func (l *inputLog) close() error {
	if l == nil {
		return nil
	}
	return l.file.Close()
}

// refresh applies the entries that any process has appended since the last call.
func (l *inputLog) refresh() error {
	info, err := l.file.Stat()
	if err != nil || info.Size() <= l.offset {
		return err
	}
	text := make([]byte, info.Size()-l.offset)
	if _, err := l.file.ReadAt(text, l.offset); err != nil && err != io.EOF {
		return err
	}
	text = text[:bytes.LastIndexByte(text, '\n')+1]
	l.offset += int64(len(text))
	for line := range bytes.Lines(text) {
		var e logEntry
		if len(line) > 1 && json.Unmarshal(line, &e) == nil { // A power failure or a full disk may have truncated a line.
			l.apply(e)
		}
	}
	return nil
}

// apply ignores an entry that repeats another, or whose predecessor is lost.
func (l *inputLog) apply(e logEntry) {
	switch {
	case e.Kind == kindHeader && e.Header != nil:
		l.logHeader = *e.Header
	case e.Kind == kindSource:
		l.sources = append(l.sources, e.Source)
	case e.Kind == kindBegin && e.Index == len(l.inputs):
		if e.SameSchema && e.Index > 0 {
			e.Schema = l.inputs[e.Index-1].schema
		}
		file := File{Path: l.table.LoadedPath(string(e.Path)), Name: string(e.Name), Fingerprint: e.Fingerprint}
		l.inputs = append(l.inputs, &loggedInput{File: file, index: e.Index, firstSeq: e.FirstSeq, schema: e.Schema})
	case e.Index >= 0 && e.Index < len(l.inputs):
		l.applyToInput(l.inputs[e.Index], e)
	}
}

func (l *inputLog) applyToInput(in *loggedInput, e logEntry) {
	switch {
	case e.Kind == kindEnd:
		in.isRead, in.size, in.crc = true, e.Size, e.CRC
	case e.Kind == kindAck && in.isRead && !in.isAcked:
		in.isAcked, l.acked = true, append(l.acked, in)
	case e.Kind == kindFinish && !slices.Contains(in.finishedBy, e.Sink):
		in.finishedBy, in.isLost = append(in.finishedBy, e.Sink), in.isLost || e.IsLost
		in.dataError = cmp.Or(in.dataError, e.DataError)
	}
}

// inputOf returns the file of the source record with the given sequence number, or nil.
func (l *inputLog) inputOf(seq uint64) *loggedInput {
	if n := sort.Search(len(l.inputs), func(i int) bool { return l.inputs[i].firstSeq > seq }); n > 0 {
		return l.inputs[n-1]
	}
	return nil
}

// isFinished reports whether all sinks have finished a file.
func (l *inputLog) isFinished(in *loggedInput) bool { return len(in.finishedBy) == len(l.Sinks) }

// appendBegin adds a file, whose index must be the next one. previousSchema is that of the file before it.
func (l *inputLog) appendBegin(in loggedInput, previousSchema []byte) error {
	e := logEntry{Kind: kindBegin, Index: in.index, Path: []byte(l.table.StoredPath(in.Path)), Name: []byte(in.Name),
		Fingerprint: in.Fingerprint, FirstSeq: in.firstSeq, Schema: in.schema}
	if in.schema != nil && bytes.Equal(in.schema, previousSchema) {
		e.Schema, e.SameSchema = nil, true
	}
	return l.append(e)
}

// append starts with a newline, which ends any truncated line before the entry.
func (l *inputLog) append(e logEntry) error {
	line, _ := json.Marshal(e) // cannot fail for these types
	_, err := l.file.Write(slices.Concat([]byte{'\n'}, line, []byte{'\n'}))
	return err
}
