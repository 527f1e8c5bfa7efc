package redis

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/redis/rueidis"

	"weir/internal/connector/badinput"
	"weir/internal/connector/text"
	"weir/stream"
)

const (
	// maxBatchEntries is the most entries that one XREAD requests. A batch is held in memory, so if entries are large, the
	// tap requests fewer of them, aiming at targetBatchBytes.
	maxBatchEntries  = 64
	targetBatchBytes = 1 << 20
	// xreadBlockTimeout is how long XREAD waits for an entry before it returns none. It is also the interval at which the
	// tap checks that the stream has not been replaced.
	xreadBlockTimeout = time.Second
	// tapResponseTimeout is how long Redis may take to respond, in addition to xreadBlockTimeout, before the connection is
	// considered dead.
	tapResponseTimeout = 5 * time.Second
	// minTapRetryDelay and maxTapRetryDelay bound the backoff before a retry.
	minTapRetryDelay = 100 * time.Millisecond
	maxTapRetryDelay = 2 * time.Second
)

// Stream is the configuration of a tap: the server and the Redis stream that it reads. It is unrelated to weir's package
// stream, which defines the interfaces that the tap implements.
type Stream struct {
	URL    string // redis://[USER:PASSWORD@]HOST[:PORT][/DB], rediss:// or unix://
	Stream string
	Field  string // field that becomes the record; "" means all fields as a JSON object
}

// NewTap returns a tap that follows a Redis stream indefinitely. Each entry becomes a record, whose body is either one
// field without its final newline, or all fields as a JSON object. The tap does not use a consumer group. Its position
// is an entry ID, so after a restart the same entries yield the same records, on any node of the role.
//
// Redis retains acked entries until someone trims the stream. With Redis 7 or later, the tap logs how many entries were
// trimmed before it could read them. If the stream is deleted and recreated, the reader returns stream.ErrReset.
//
// The tap waits for a server that is unavailable. If the server rejects it, the error is a *stream.ConfigError. No
// error contains the password of the URL.
func NewTap(streamCfg Stream, cfg text.Config) (stream.Tap, error) {
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("tap redis: %w", err)
	}
	conn, err := NewConn(streamCfg.URL, tapResponseTimeout)
	if err != nil {
		return nil, &stream.ConfigError{Err: err}
	}
	return &redisTap{
		// PartitionScope tells weir two things, both true here: all nodes see the same partition, and it can be read again from
		// any stored position.
		PartitionScope: text.NewPartitionScope(true, true), cfg: cfg, streamCfg: streamCfg, connTemplate: *conn,
		name: fmt.Sprintf("redis://%s/%d/%s", conn.Addr, conn.DB, streamCfg.Stream),
	}, nil
}

// redisTap is the stream.Tap that NewTap returns. It has a single partition.
type redisTap struct {
	text.PartitionScope
	cfg          text.Config
	streamCfg    Stream
	connTemplate Conn   // never connected; each reader makes a copy
	name         string // name of the partition, also used in errors

	waitReason atomic.Value // string; why the reader is retrying
}

// Waits returns the wait reason for the node's status: why the tap is waiting for its server, or "" if it is not.
func (t *redisTap) Waits() string {
	reason, _ := t.waitReason.Load().(string)
	return reason
}

func (t *redisTap) Partitions(context.Context) ([]string, error) { return []string{t.name}, nil }

// allFieldsMark stands for the field in the settingsHash of a tap whose records are all objects. A stream that was begun without
// it keeps its shape, in which an entry with a single field is that field's value.
const allFieldsMark = "\x00all"

// Open implements stream.Tap. The reader connects in its first call of Next, and waits there for an unavailable server.
func (t *redisTap) Open(_ context.Context, partition string, resumeAt stream.Position) (stream.Reader, error) {
	if partition != t.name {
		return nil, fmt.Errorf("open tap %s: it has no partition %s", t.name, partition)
	}
	// The position includes a hash of the settings that determine a record's body, namely the size limit and the chosen
	// field. If the user has edited them since the position was stored, the hashes differ.
	rule := text.FramingRule{RecordMax: text.MaxRecordBytes(t.cfg)}
	r := &entryReader{tap: t, conn: t.connTemplate, batchSize: maxBatchEntries,
		pos: entryPosition{settingsHash: rule.Hash("redis", cmp.Or(t.streamCfg.Field, allFieldsMark))}}
	if len(resumeAt) > 0 {
		pos, err := parseEntryPosition(resumeAt)
		switch {
		case err != nil:
			// ResetErrorf returns a stream.ErrReset, which starts a new generation.
			return nil, text.ResetErrorf("open tap %s: %v", t.name, err)
		case t.streamCfg.Field == "" && pos.settingsHash == rule.Hash("redis", ""):
			r.unwrapsSingleField = true
		case pos.settingsHash != r.pos.settingsHash:
			return nil, text.ResetErrorf("%s: the field setting has changed", t.name)
		}
		r.pos = pos
	}
	return r, nil
}

// Again reopens the stream at its start, so that weir can check whether the input has been replaced. It implements
// stream.Comparer. firstPos is the position that an earlier reader returned for its first entry. If the first entry is
// a different one now, the new reader returns a stream.ErrReset.
func (t *redisTap) Again(ctx context.Context, partition string, firstPos stream.Position) (stream.Reader, error) {
	opened, err := t.Open(ctx, partition, firstPos) // does no I/O
	if err != nil {
		return nil, err
	}
	r := opened.(*entryReader)
	r.expectedFirstID, r.pos = r.pos.entryID, entryPosition{settingsHash: r.pos.settingsHash}
	return r, nil
}

// entryPosition is the position after an entry of a Redis stream.
type entryPosition struct {
	settingsHash uint32 // hash of the settings that determine the body of a record
	entryOrdinal uint64 // entries ever added to the stream, up to and including this one
	entryID      string // "" at the start of the stream
}

// entryPositionVersion is the first byte of an encoded entryPosition.
const entryPositionVersion = 3

func (p entryPosition) appendTo(b []byte) []byte {
	b = append(b, entryPositionVersion)
	b = binary.LittleEndian.AppendUint32(b, p.settingsHash)
	b = binary.AppendUvarint(b, p.entryOrdinal)
	return append(b, p.entryID...)
}

func parseEntryPosition(b stream.Position) (p entryPosition, err error) {
	if len(b) < 6 || b[0] != entryPositionVersion {
		return p, fmt.Errorf("checkpoint %x: written by a different tap or version", []byte(b))
	}
	p.settingsHash = binary.LittleEndian.Uint32(b[1:])
	ordinal, n := binary.Uvarint(b[5:])
	if n <= 0 {
		return p, fmt.Errorf("checkpoint %x: truncated or damaged", []byte(b))
	}
	p.entryOrdinal, p.entryID = ordinal, string(b[5+n:])
	if _, _, ok := parseEntryID(p.entryID); !ok {
		return p, fmt.Errorf("checkpoint %x: damaged", []byte(b))
	}
	return p, nil
}

// parseEntryID splits an entry ID into its timestamp in milliseconds and its sequence number.
func parseEntryID(id string) (ms, seq uint64, ok bool) {
	msText, seqText, _ := strings.Cut(id, "-")
	ms, err := strconv.ParseUint(msText, 10, 64)
	seq, err2 := strconv.ParseUint(seqText, 10, 64)
	return ms, seq, err == nil && err2 == nil
}

// entryIDLess reports whether the entry ID a sorts before b.
func entryIDLess(a, b string) bool {
	ms, seq, _ := parseEntryID(a)
	ms2, seq2, _ := parseEntryID(b)
	return ms < ms2 || ms == ms2 && seq < seq2
}

// entryReader is the stream.Reader of a redisTap.
type entryReader struct {
	tap             *redisTap
	conn            Conn
	client          rueidis.Client // client of conn, as of the last call of fetchBatch
	pos             entryPosition  // position after the last returned entry
	expectedFirstID string         // set by redisTap.Again: the ID that the next entry must have; "" for any
	checkedAt       time.Time      // time of the last checkStream
	retryDelay      time.Duration  // latest backoff; 0 while the server is responding

	unwrapsSingleField bool // see allFieldsMark

	buffered  []rueidis.XRangeSlice // fetched, but not returned yet
	batchSize int64                 // COUNT of the next XREAD
	body      []byte                // reused for the body that Next returns
	posBuf    []byte                // reused for the position that Next returns
}

// Next implements stream.Reader. An entry that cannot become a record is reported as skipped input, and yields
// stream.ErrGap, which means that its sequence number has no record.
func (r *entryReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	for len(r.buffered) == 0 {
		if err := r.fetchBatch(ctx); err != nil {
			if err := r.backOffOrFail(ctx, err); err != nil {
				return stream.Out{}, nil, err
			}
		} else if r.retryDelay > 0 {
			r.retryDelay = 0
			r.tap.waitReason.Store("")
			text.Logger(r.tap.cfg).Info("redis is reachable again", "stream", r.tap.name)
		}
	}
	entry := r.buffered[0]
	if r.expectedFirstID != "" && entry.ID != r.expectedFirstID {
		return stream.Out{}, nil, text.ResetErrorf("%s begins with entry %s now, and with %s before", r.tap.name, entry.ID, r.expectedFirstID)
	}
	r.expectedFirstID = ""
	r.buffered = r.buffered[1:]
	r.pos.entryID, r.pos.entryOrdinal = entry.ID, r.pos.entryOrdinal+1
	r.posBuf = r.pos.appendTo(r.posBuf[:0])
	if err := r.buildBody(entry); err != nil {
		badinput.Report(ctx, err)
		return stream.Out{}, r.posBuf, stream.ErrGap
	}
	out := stream.Out{Body: r.body}
	if r.tap.cfg.Origin != nil { // Origin is set if the user wants headers that tell where each record came from.
		out.Header = map[string]string{text.HeaderHost: r.conn.Addr, text.HeaderPath: r.tap.streamCfg.Stream, text.HeaderLine: entry.ID}
	}
	return out, r.posBuf, nil
}

// fetchBatch requests the next entries, and waits up to xreadBlockTimeout if there are none.
func (r *entryReader) fetchBatch(ctx context.Context) error {
	var err error
	r.client, _, err = r.conn.Client()
	if err != nil {
		return err
	}
	if time.Since(r.checkedAt) >= xreadBlockTimeout {
		if err := r.checkStream(ctx); err != nil {
			return err
		}
		r.checkedAt = time.Now()
	}
	from := cmp.Or(r.pos.entryID, "0-0")
	cmd := r.client.B().Xread().Count(r.batchSize).Block(xreadBlockTimeout.Milliseconds()).Streams().Key(r.tap.streamCfg.Stream).Id(from).Build()
	// Until doneWaiting is called, the tap's metrics count the time as waiting for input, and not as reading.
	doneWaiting := stream.Starved(ctx)
	streams, err := r.client.Do(ctx, cmd).AsXReadSlices()
	doneWaiting()
	if err != nil && !rueidis.IsRedisNil(err) {
		return err
	}
	r.buffered = streams[r.tap.streamCfg.Stream]
	if len(r.buffered) > 0 {
		size := 0
		for _, e := range r.buffered {
			for _, v := range e.FieldValues {
				size += len(v.Value)
			}
		}
		r.batchSize = int64(max(1, min(maxBatchEntries, targetBatchBytes/(size/len(r.buffered)+1))))
	}
	return nil
}

// checkStream returns a stream.ErrReset if the stream was deleted since it was last read. It logs a warning if entries
// were removed before the tap could read them.
func (r *entryReader) checkStream(ctx context.Context) error {
	info, err := r.client.Do(ctx, r.client.B().XinfoStream().Key(r.tap.streamCfg.Stream).Build()).AsMap()
	if re, ok := rueidis.IsRedisErr(err); ok && re.Error() == "no such key" {
		err = nil
	}
	if err != nil {
		return err
	}
	last := info["last-generated-id"]
	lastID, _ := last.ToString()
	if r.pos.entryID != "" && (lastID == "" || entryIDLess(lastID, r.pos.entryID)) {
		return text.ResetErrorf("%s was deleted: it was read up to entry %s, and its last is %s now", r.tap.name, r.pos.entryID, cmp.Or(lastID, "none"))
	}
	infoUint := func(key string) uint64 {
		m := info[key]
		n, _ := m.AsUint64()
		return n
	}
	added, length := infoUint("entries-added"), infoUint("length")
	switch removed := added - length; {
	case info == nil || added < length: // the stream does not exist, or Redis is older than 7 and lacks entries-added
	case r.pos.entryID == "":
		r.pos.entryOrdinal = removed
	case added < r.pos.entryOrdinal:
		return text.ResetErrorf("%s was deleted: %d of its entries were read, but only %d were ever added", r.tap.name, r.pos.entryOrdinal, added)
	case removed > r.pos.entryOrdinal:
		text.Logger(r.tap.cfg).Warn("entries were removed from a Redis stream before they were read",
			"stream", r.tap.name, "entries", removed-r.pos.entryOrdinal, "behind", r.pos.entryID)
		r.pos.entryOrdinal = removed
	}
	return nil
}

// backOffOrFail handles an error of fetchBatch. If a retry may help, it sleeps and returns nil. Otherwise it returns
// the error that stops the reader. It sleeps with text.SleepIdle, so that metrics count the time as waiting for input.
func (r *entryReader) backOffOrFail(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if errors.Is(err, stream.ErrReset) {
		return err
	}
	if re, ok := rueidis.IsRedisErr(err); ok {
		if transient, _ := r.conn.HandleServerError(re); !transient {
			return &stream.ConfigError{Err: fmt.Errorf("%s: %s", r.tap.name, re.Error())}
		}
		if _, moved := re.IsMoved(); moved && r.retryDelay == 0 { // the next attempt follows the redirect
			return text.SleepIdle(ctx, minTapRetryDelay)
		}
	}
	if r.retryDelay == 0 {
		if _, ok := errors.AsType[*net.OpError](err); ok || errors.Is(err, io.EOF) {
			err = fmt.Errorf("the server is unreachable: %w", err)
		}
		text.Logger(r.tap.cfg).Warn("redis is unreachable: waiting for it", "stream", r.tap.name, "err", err)
	} else { // Only a repeated failure appears in the status, since a single broken connection is harmless.
		r.tap.waitReason.Store(fmt.Sprintf("%s: %v", r.tap.name, err))
	}
	r.retryDelay = min(max(2*r.retryDelay, minTapRetryDelay), maxTapRetryDelay)
	r.checkedAt = time.Time{} // the stream may have been replaced by the time the server is back
	return text.SleepIdle(ctx, r.retryDelay)
}

// buildBody sets r.body to the record for an entry. It returns an *EntryError if the entry has a relevant field twice,
// lacks the configured field, has bytes that a JSON string cannot hold, or is too large.
func (r *entryReader) buildBody(entry rueidis.XRangeSlice) error {
	reject := func(format string, args ...any) error {
		return &EntryError{r.tap.name, entry.ID, fmt.Sprintf(format, args...)}
	}
	fields := make(map[string]string, len(entry.FieldValues))
	for _, f := range entry.FieldValues {
		if _, duplicate := fields[f.Field]; duplicate && (r.tap.streamCfg.Field == "" || r.tap.streamCfg.Field == f.Field) {
			return reject("it has field %q twice", f.Field)
		}
		fields[f.Field] = f.Value
	}
	r.body = r.body[:0]
	switch value, ok := fields[r.tap.streamCfg.Field]; {
	case r.tap.streamCfg.Field != "" && !ok:
		return reject("it has no field %q", r.tap.streamCfg.Field)
	case r.tap.streamCfg.Field != "":
		r.body = append(r.body, value...)
	case len(entry.FieldValues) == 1 && r.unwrapsSingleField:
		r.body = append(r.body, entry.FieldValues[0].Value...)
	default:
		for _, f := range entry.FieldValues {
			if !utf8.ValidString(f.Field) || !utf8.ValidString(f.Value) {
				return reject("field %q is not UTF-8, which JSON needs: set field to read one field as the record", f.Field)
			}
		}
		var b bytes.Buffer
		enc := json.NewEncoder(&b)
		enc.SetEscapeHTML(false)
		_ = enc.Encode(fields) // cannot fail for strings; the keys are sorted, so the output is deterministic
		r.body = append(r.body, b.Bytes()...)
	}
	r.body = bytes.TrimSuffix(r.body, []byte("\n"))
	if maxBytes := text.MaxRecordBytes(r.tap.cfg); len(r.body) > maxBytes {
		return reject("it has %d bytes, more than %d: raise record-max", len(r.body), maxBytes)
	}
	return nil
}

// EntryError reports that an entry cannot be turned into a record, and Why gives the reason. The tap skips the entry.
type EntryError struct{ Stream, ID, Why string }

func (e *EntryError) Error() string { return fmt.Sprintf("%s, entry %s: %s", e.Stream, e.ID, e.Why) }

// ExitCode returns EX_DATAERR of sysexits.h.
func (e *EntryError) ExitCode() int { return 65 }

// Done implements stream.Reader. It does nothing, because the position holds all progress.
func (r *entryReader) Done(stream.Position, error) {}

// Close closes the connection.
func (r *entryReader) Close() error {
	r.tap.waitReason.Store("")
	r.conn.Close()
	return nil
}
