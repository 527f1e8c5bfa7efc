package filetable

// A sink with {input} must know from which file each record descends, and when a file has no more records on the way. Only
// the tap knows that. The tap and its sinks are on one machine, so they share a log for each generation of the tap:
//
//  1. The tap appends Begin before it sends the first record of a file. A record's ID has the sequence number of its source
//     record, so Begin assigns all later records to that file, whatever the roles in between do to their headers.
//  2. The tap appends End when it has read the file, and Ack when all its records are acked.
//  3. Each sink then publishes its output, stores that in the table, and appends Finish.
//  4. When all files are finished, the tap retires the log. A retired log only says from which file a dead letter descends.
//
// Retiring a log earlier abandons its unfinished files. That is always safe, because the table alone decides what is done.
//
// An entry is a line of JSON, which is appended in one write. A sink syncs the log before it commits anything that depends on
// it. A power failure can thus lose only entries that no sink has acted on.

import (
	"bytes"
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
	"weir/internal/base/glob"
)

// LogHeader is the first entry of an InputLog.
type LogHeader struct {
	Gen uint64
	// StartedAt, in Unix nanoseconds, is the Version.ReadAt of all files in the log.
	StartedAt int64
	// Sinks names the roles that publish the files. SettingsDigest covers their settings, and those of the tap.
	Sinks          []string
	SettingsDigest uint64
}

// LoggedInput is what a log has about one file.
type LoggedInput struct {
	Index       int // in InputLog.Inputs
	Path        string
	Name        string // the value of {input}
	Fingerprint uint64
	FirstSeq    uint64 // the sequence number of the file's first record. A file without records shares it with the next one.
	Schema      []byte // the columns of a Parquet file, if a sink has `types: input`

	// Size and CRC describe the file's text, and are valid once IsRead is set.
	IsRead bool
	Size   int64
	CRC    uint32

	IsAcked    bool
	FinishedBy []string // the sinks that have appended Finish
	IsLost     bool     // one of those sinks had to discard its rows
}

// InputLog is an open log. Its append methods are safe for concurrent use, and change the fields only at the next Refresh.
type InputLog struct {
	LogHeader
	Sources []uint64 // the values of stream.ID.Source under which the generation was read
	Inputs  []*LoggedInput
	// Acked lists the inputs in the order in which they were acked.
	Acked []*LoggedInput

	table  *Table
	file   *os.File
	offset int64 // of the first line that Refresh has not applied
}

// logEntry is the stored form of an entry. Paths are bytes, because JSON would alter text that is not UTF-8.
type logEntry struct {
	Kind        string
	Header      *LogHeader `json:",omitempty"`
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

// logDir returns the directory of the pipeline's logs. The table must not be in memory.
func (t *Table) logDir() string { return filepath.Join(filepath.Dir(t.path), t.Pipeline+".inputs") }

func (t *Table) logPath(tap string) string { return filepath.Join(t.logDir(), tap+".log") }

func (t *Table) retiredLogPath(gen uint64) string {
	return filepath.Join(t.logDir(), fmt.Sprintf("%016x.retired", gen))
}

// ManifestPath returns the file in which a sink with {input} describes its unpublished outputs.
func (t *Table) ManifestPath(sink string) string { return filepath.Join(t.logDir(), sink+".manifest") }

// CreateLog starts a tap's log for a new generation, in place of any other.
func (t *Table) CreateLog(tap string, header LogHeader) (*InputLog, error) {
	header.StartedAt = time.Now().UnixNano()
	line, _ := json.Marshal(logEntry{Kind: kindHeader, Header: &header}) // cannot fail for these types
	if err := os.MkdirAll(t.logDir(), 0o700); err != nil {
		return nil, err
	}
	if err := atomicfile.Replace(t.logPath(tap), append(line, '\n'), true); err != nil {
		return nil, err
	}
	return t.OpenLog(tap)
}

// OpenLog returns the log of a tap's unfinished generation, or nil if there is none.
func (t *Table) OpenLog(tap string) (*InputLog, error) { return t.openLogAt(t.logPath(tap)) }

// OpenRetiredLog returns the retired log of a generation, or nil if there is none.
func (t *Table) OpenRetiredLog(gen uint64) (*InputLog, error) {
	return t.openLogAt(t.retiredLogPath(gen))
}

func (t *Table) openLogAt(path string) (*InputLog, error) {
	file, err := os.OpenFile(path, os.O_RDWR|os.O_APPEND, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	l := &InputLog{table: t, file: file}
	if err := l.Refresh(); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return l, nil
}

// RemoveRetiredLogs deletes the retired logs for whose generation isNeeded returns false.
func (t *Table) RemoveRetiredLogs(isNeeded func(gen uint64) bool) (err error) {
	for _, path := range glob.FindIn(t.logDir(), "*.retired") {
		var gen uint64
		if _, scanErr := fmt.Sscanf(filepath.Base(path), "%x.retired", &gen); scanErr == nil && !isNeeded(gen) {
			err = errors.Join(err, os.Remove(path))
		}
	}
	return err
}

// AbandonInputs retires the logs of all taps, and then deletes the manifests of all sinks. No node may use them meanwhile.
func (t *Table) AbandonInputs() error {
	for _, path := range glob.FindIn(t.logDir(), "*.log") {
		l, err := t.openLogAt(path)
		if l != nil {
			err = errors.Join(l.Retire(), l.Close())
		}
		if err != nil {
			return err
		}
	}
	for _, path := range glob.FindIn(t.logDir(), "*.manifest") {
		if err := os.Remove(path); err != nil {
			return err
		}
	}
	return nil
}

// Retire durably ends the log's generation.
func (l *InputLog) Retire() error {
	if err := l.Sync(); err != nil {
		return err
	}
	return atomicfile.Rename(l.file.Name(), l.table.retiredLogPath(l.Gen), true)
}

// IsRetired reports whether the log has been retired or replaced since it was opened.
func (l *InputLog) IsRetired() bool {
	opened, openedErr := l.file.Stat()
	atPath, err := os.Stat(l.file.Name())
	return errors.Is(err, fs.ErrNotExist) || err == nil && openedErr == nil && !os.SameFile(opened, atPath)
}

// Sync makes the entries of all writers durable.
func (l *InputLog) Sync() error { return atomicfile.Sync(l.file) }

// Close closes the log, which may be nil.
func (l *InputLog) Close() error {
	if l == nil {
		return nil
	}
	return l.file.Close()
}

// Refresh applies the entries that any process has appended since the last call.
func (l *InputLog) Refresh() error {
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
func (l *InputLog) apply(e logEntry) {
	switch {
	case e.Kind == kindHeader && e.Header != nil:
		l.LogHeader = *e.Header
	case e.Kind == kindSource:
		l.Sources = append(l.Sources, e.Source)
	case e.Kind == kindBegin && e.Index == len(l.Inputs):
		if e.SameSchema && e.Index > 0 {
			e.Schema = l.Inputs[e.Index-1].Schema
		}
		l.Inputs = append(l.Inputs, &LoggedInput{Index: e.Index, Path: l.table.loadedPath(string(e.Path)), Name: string(e.Name),
			Fingerprint: e.Fingerprint, FirstSeq: e.FirstSeq, Schema: e.Schema})
	case e.Index >= 0 && e.Index < len(l.Inputs):
		l.applyToInput(l.Inputs[e.Index], e)
	}
}

func (l *InputLog) applyToInput(in *LoggedInput, e logEntry) {
	switch {
	case e.Kind == kindEnd:
		in.IsRead, in.Size, in.CRC = true, e.Size, e.CRC
	case e.Kind == kindAck && in.IsRead && !in.IsAcked:
		in.IsAcked, l.Acked = true, append(l.Acked, in)
	case e.Kind == kindFinish && !slices.Contains(in.FinishedBy, e.Sink):
		in.FinishedBy, in.IsLost = append(in.FinishedBy, e.Sink), in.IsLost || e.IsLost
	}
}

// InputOf returns the file of the source record with the given sequence number, or nil.
func (l *InputLog) InputOf(seq uint64) *LoggedInput {
	if n := sort.Search(len(l.Inputs), func(i int) bool { return l.Inputs[i].FirstSeq > seq }); n > 0 {
		return l.Inputs[n-1]
	}
	return nil
}

// IsFinished reports whether all sinks have finished a file.
func (l *InputLog) IsFinished(in *LoggedInput) bool { return len(in.FinishedBy) == len(l.Sinks) }

// AppendSource adds to Sources.
func (l *InputLog) AppendSource(source uint64) error {
	return l.append(logEntry{Kind: kindSource, Source: source})
}

// AppendBegin adds a file, whose Index must be the next one. previousSchema is that of the file before it.
func (l *InputLog) AppendBegin(in LoggedInput, previousSchema []byte) error {
	e := logEntry{Kind: kindBegin, Index: in.Index, Path: []byte(l.table.storedPath(in.Path)), Name: []byte(in.Name),
		Fingerprint: in.Fingerprint, FirstSeq: in.FirstSeq, Schema: in.Schema}
	if in.Schema != nil && bytes.Equal(in.Schema, previousSchema) {
		e.Schema, e.SameSchema = nil, true
	}
	return l.append(e)
}

// AppendEnd sets IsRead, Size and CRC of a file.
func (l *InputLog) AppendEnd(index int, size int64, crc uint32) error {
	return l.append(logEntry{Kind: kindEnd, Index: index, Size: size, CRC: crc})
}

// AppendAck sets IsAcked of a file that is read.
func (l *InputLog) AppendAck(index int) error { return l.append(logEntry{Kind: kindAck, Index: index}) }

// AppendFinish adds a sink to FinishedBy of a file.
func (l *InputLog) AppendFinish(index int, sink string, isLost bool) error {
	return l.append(logEntry{Kind: kindFinish, Index: index, Sink: sink, IsLost: isLost})
}

// append starts with a newline, which ends any truncated line before the entry.
func (l *InputLog) append(e logEntry) error {
	line, _ := json.Marshal(e) // cannot fail for these types
	_, err := l.file.Write(slices.Concat([]byte{'\n'}, line, []byte{'\n'}))
	return err
}
