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

	"weir/internal/badinput"
	"weir/internal/connector/text"
	"weir/stream"
)

const (
	// entriesMax is the most entries that are asked for at once: what comes is held, so that they are
	// fewer where entries are large, and entriesBytes together.
	entriesMax   = 64
	entriesBytes = 1 << 20
	// tapBlock is how long Redis may wait for an entry before it says that there is none; as often
	// the stream is looked at, whether it is still the one that was read.
	tapBlock = time.Second
	// tapTimeout is how long Redis may take beyond that before the connection is taken for dead.
	tapTimeout = 5 * time.Second
	// tapRetryMin and tapRetryMax bound the pause before a retry.
	tapRetryMin = 100 * time.Millisecond
	tapRetryMax = 2 * time.Second
)

// Stream says which stream is read.
type Stream struct {
	URL    string // redis://[USER:PASSWORD@]HOST[:PORT][/DB], rediss:// or unix://
	Stream string
	Field  string // that is the body; "" = the only one, or all as a JSON object
}

// NewTap returns a tap of the entries of a stream, for ever. Each entry is a record. Its body is one field, less a final
// newline, or all fields as a JSON object. The tap uses no consumer group: its position is an entry's ID, so the same
// entries are the same records after a restart, on any node of the role.
//
// Redis keeps entries that are acked until somebody trims the stream. A warning counts those that were trimmed before
// they were read (since Redis 7). A stream that was deleted and begins anew is a stream.ErrReset. The tap waits for a
// server that is away; a server that refuses it is a *stream.ConfigError. No error shows the URL's password.
func NewTap(in Stream, cfg text.Config) (stream.Tap, error) {
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("tap redis: %w", err)
	}
	conn, err := NewConn(in.URL, tapTimeout)
	if err != nil {
		return nil, &stream.ConfigError{Err: err}
	}
	return &redisTap{
		PartitionScope: text.NewPartitionScope(true, true), cfg: cfg, in: in, conn: *conn,
		name: fmt.Sprintf("redis://%s/%d/%s", conn.Addr, conn.DB, in.Stream),
	}, nil
}

type redisTap struct {
	text.PartitionScope
	cfg  text.Config
	in   Stream
	conn Conn   // never connected: each reader has a copy
	name string // of the partition, and in errors

	waits atomic.Value // a string: why the reader retries
}

// Waits says why the tap waits for its server; "": it does not.
func (t *redisTap) Waits() string {
	why, _ := t.waits.Load().(string)
	return why
}

func (t *redisTap) Partitions(context.Context) ([]string, error) { return []string{t.name}, nil }

// Open connects at the first Next: a server that is away is waited for there.
func (t *redisTap) Open(_ context.Context, partition string, at stream.Position) (stream.Reader, error) {
	if partition != t.name {
		return nil, fmt.Errorf("open tap %s: it has no partition %s", t.name, partition)
	}
	r := &entries{tap: t, conn: t.conn, at: entryMark{how: text.FramingRule{RecordMax: text.MaxRecordBytes(t.cfg)}.Hash("redis", t.in.Field)}, count: entriesMax}
	if len(at) > 0 {
		m, err := parseEntryMark(at)
		switch {
		case err != nil:
			return nil, text.ResetErrorf("open tap %s: %v", t.name, err)
		case m.how != r.at.how:
			return nil, text.ResetErrorf("%s: another field is the body now", t.name)
		}
		r.at = m
	}
	return r, nil
}

// Again compares the first entry when it comes.
func (t *redisTap) Again(ctx context.Context, partition string, first stream.Position) (stream.Reader, error) {
	opened, err := t.Open(ctx, partition, first) // it reads nothing yet
	if err != nil {
		return nil, err
	}
	r := opened.(*entries)
	r.first, r.at = r.at.id, entryMark{how: r.at.how}
	return r, nil
}

// entryMark is a place in a stream of Redis.
type entryMark struct {
	how  uint32
	read uint64 // entries that the stream ever had, up to this one
	id   string // of this one; "" = none
}

// entryMarkVersion begins each mark of an entry.
const entryMarkVersion = 3

func (m entryMark) append(b []byte) []byte {
	b = append(b, entryMarkVersion)
	b = binary.LittleEndian.AppendUint32(b, m.how)
	b = binary.AppendUvarint(b, m.read)
	return append(b, m.id...)
}

func parseEntryMark(b stream.Position) (m entryMark, err error) {
	if len(b) < 6 || b[0] != entryMarkVersion {
		return m, fmt.Errorf("mark %x: of another tap or version", []byte(b))
	}
	m.how = binary.LittleEndian.Uint32(b[1:])
	read, n := binary.Uvarint(b[5:])
	if n <= 0 {
		return m, fmt.Errorf("mark %x: cut short or damaged", []byte(b))
	}
	m.read, m.id = read, string(b[5+n:])
	if _, _, ok := entryID(m.id); !ok {
		return m, fmt.Errorf("mark %x: damaged", []byte(b))
	}
	return m, nil
}

// entryID reads the ID of an entry: a time in ms and a number.
func entryID(id string) (ms, seq uint64, ok bool) {
	a, b, _ := strings.Cut(id, "-")
	ms, err := strconv.ParseUint(a, 10, 64)
	seq, err2 := strconv.ParseUint(b, 10, 64)
	return ms, seq, err == nil && err2 == nil
}

// before reports whether entry a comes before b.
func before(a, b string) bool {
	ms, seq, _ := entryID(a)
	ms2, seq2, _ := entryID(b)
	return ms < ms2 || ms == ms2 && seq < seq2
}

// entries is the reader of a stream of Redis.
type entries struct {
	tap     *redisTap
	conn    Conn
	client  rueidis.Client // of conn, since the last read
	at      entryMark      // of the last entry returned
	first   string         // the ID that the next entry must have; "" = any
	checked time.Time
	away    time.Duration // the last pause before a retry; 0: the server answers

	have  []rueidis.XRangeSlice // read and not returned yet
	count int64                 // how many entries the next read asks for
	body  []byte
	mark  []byte
}

// Next returns the next entry.
func (r *entries) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	for len(r.have) == 0 {
		if err := r.read(ctx); err != nil {
			if err := r.wait(ctx, err); err != nil {
				return stream.Out{}, nil, err
			}
		} else if r.away > 0 {
			r.away = 0
			r.tap.waits.Store("")
			text.Logger(r.tap.cfg).Info("redis is back", "stream", r.tap.name)
		}
	}
	e := r.have[0]
	if r.first != "" && e.ID != r.first {
		return stream.Out{}, nil, text.ResetErrorf("%s begins with entry %s now, and with %s before", r.tap.name, e.ID, r.first)
	}
	r.first = ""
	r.have = r.have[1:]
	r.at.id, r.at.read = e.ID, r.at.read+1
	r.mark = r.at.append(r.mark[:0])
	if err := r.take(e); err != nil {
		badinput.Report(ctx, err)
		return stream.Out{}, r.mark, stream.ErrGap
	}
	out := stream.Out{Body: r.body}
	if r.tap.cfg.Origin != nil {
		out.Header = map[string]string{text.HeaderHost: r.conn.Addr, text.HeaderPath: r.tap.in.Stream, text.HeaderLine: e.ID}
	}
	return out, r.mark, nil
}

// read asks for entries, and waits for some a while.
func (r *entries) read(ctx context.Context) error {
	var err error
	r.client, _, err = r.conn.Client()
	if err != nil {
		return err
	}
	if time.Since(r.checked) >= tapBlock {
		if err := r.check(ctx); err != nil {
			return err
		}
		r.checked = time.Now()
	}
	from := cmp.Or(r.at.id, "0-0")
	cmd := r.client.B().Xread().Count(r.count).Block(tapBlock.Milliseconds()).Streams().Key(r.tap.in.Stream).Id(from).Build()
	fed := stream.Starved(ctx)
	got, err := r.client.Do(ctx, cmd).AsXReadSlices()
	fed()
	if err != nil && !rueidis.IsRedisNil(err) {
		return err
	}
	r.have = got[r.tap.in.Stream]
	if len(r.have) > 0 {
		size := 0
		for _, e := range r.have {
			for _, v := range e.FieldValues {
				size += len(v.Value)
			}
		}
		r.count = int64(max(1, min(entriesMax, entriesBytes/(size/len(r.have)+1))))
	}
	return nil
}

// check looks whether the stream is the one that was read, and whether entries are missing.
func (r *entries) check(ctx context.Context) error {
	info, err := r.client.Do(ctx, r.client.B().XinfoStream().Key(r.tap.in.Stream).Build()).AsMap()
	if re, ok := rueidis.IsRedisErr(err); ok && re.Error() == "no such key" {
		err = nil
	}
	if err != nil {
		return err
	}
	last := info["last-generated-id"]
	lastID, _ := last.ToString()
	if r.at.id != "" && (lastID == "" || before(lastID, r.at.id)) {
		return text.ResetErrorf("%s was deleted: it was read up to entry %s, and its last is %s now", r.tap.name, r.at.id, cmp.Or(lastID, "none"))
	}
	value := func(key string) uint64 {
		m := info[key]
		n, _ := m.AsUint64()
		return n
	}
	added, length := value("entries-added"), value("length")
	switch gone := added - length; {
	case info == nil || added < length: // nothing is there, or Redis before 7
	case r.at.id == "":
		r.at.read = gone
	case added < r.at.read:
		return text.ResetErrorf("%s was deleted: %d of its entries were read, and it had %d ever", r.tap.name, r.at.read, added)
	case gone > r.at.read:
		text.Logger(r.tap.cfg).Warn("entries were taken out of a stream of redis before they were read",
			"stream", r.tap.name, "entries", gone-r.at.read, "behind", r.at.id)
		r.at.read = gone
	}
	return nil
}

// wait waits for a server that is away, or returns why that would not help.
func (r *entries) wait(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if errors.Is(err, stream.ErrReset) {
		return err
	}
	if re, ok := rueidis.IsRedisErr(err); ok {
		if passes, _ := r.conn.HandleServerError(re); !passes {
			return &stream.ConfigError{Err: fmt.Errorf("%s: %s", r.tap.name, re.Error())}
		}
		if _, moved := re.IsMoved(); moved && r.away == 0 { // the next read follows it
			return text.SleepIdle(ctx, tapRetryMin)
		}
	}
	if r.away == 0 {
		if _, ok := errors.AsType[*net.OpError](err); ok || errors.Is(err, io.EOF) {
			err = fmt.Errorf("nobody answers: %w", err)
		}
		text.Logger(r.tap.cfg).Warn("redis is away: it is waited for", "stream", r.tap.name, "err", err)
	} else { // A connection that breaks once is no reason to worry.
		r.tap.waits.Store(fmt.Sprintf("%s: %v", r.tap.name, err))
	}
	r.away = min(max(2*r.away, tapRetryMin), tapRetryMax)
	r.checked = time.Time{} // it may be another when it is back
	return text.SleepIdle(ctx, r.away)
}

// take makes the body of an entry. An entry may have a field twice, and bytes that no text in JSON can hold: it is refused then.
func (r *entries) take(e rueidis.XRangeSlice) error {
	refuse := func(format string, args ...any) error {
		return &EntryError{r.tap.name, e.ID, fmt.Sprintf(format, args...)}
	}
	fields := make(map[string]string, len(e.FieldValues))
	for _, f := range e.FieldValues {
		if _, twice := fields[f.Field]; twice && (r.tap.in.Field == "" || r.tap.in.Field == f.Field) {
			return refuse("it has field %q twice", f.Field)
		}
		fields[f.Field] = f.Value
	}
	r.body = r.body[:0]
	switch value, ok := fields[r.tap.in.Field]; {
	case r.tap.in.Field != "" && !ok:
		return refuse("it has no field %q", r.tap.in.Field)
	case r.tap.in.Field != "":
		r.body = append(r.body, value...)
	case len(e.FieldValues) == 1:
		r.body = append(r.body, e.FieldValues[0].Value...)
	default:
		for _, f := range e.FieldValues {
			if !utf8.ValidString(f.Field) || !utf8.ValidString(f.Value) {
				return refuse("field %q is no UTF-8, which JSON needs: choose the field that is the record with field", f.Field)
			}
		}
		var b bytes.Buffer
		enc := json.NewEncoder(&b)
		enc.SetEscapeHTML(false)
		_ = enc.Encode(fields) // strings can be encoded; the keys are sorted, so it is the same each time
		r.body = append(r.body, b.Bytes()...)
	}
	r.body = bytes.TrimSuffix(r.body, []byte("\n"))
	if most := text.MaxRecordBytes(r.tap.cfg); len(r.body) > most {
		return refuse("it has %d bytes, more than %d: raise record-max", len(r.body), most)
	}
	return nil
}

// EntryError says that an entry can be no record. The tap sets it aside.
type EntryError struct{ Stream, ID, Why string }

func (e *EntryError) Error() string { return fmt.Sprintf("%s, entry %s: %s", e.Stream, e.ID, e.Why) }

// ExitCode is EX_DATAERR of sysexits.h.
func (e *EntryError) ExitCode() int { return 65 }

// Done has nothing to do: the place is in the mark.
func (r *entries) Done(stream.Position, error) {}

// Close ends the connection.
func (r *entries) Close() error {
	r.tap.waits.Store("")
	r.conn.Close()
	return nil
}
