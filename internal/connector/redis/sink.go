package redis

import (
	"cmp"
	"context"
	"crypto/rand"
	_ "embed"
	"encoding/hex"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/redis/rueidis"

	"weir/internal/base/dialerror"
	"weir/internal/connector/store"
	"weir/stream"
)

// SinkConfig says which stream a sink appends to.
type SinkConfig struct {
	URL    string // redis://[USER:PASSWORD@]HOST[:PORT][/DB], rediss:// or unix://
	Stream string
	MaxLen int          // entries that the stream keeps, about; 0 = all
	Log    *slog.Logger // nil = discard
}

// NewSink returns a sink that makes each line of a record, or a whole file, an entry of a stream: id, the record's ID in 80 hex digits; line,
// its number in the record from 0; body; and header:NAME for each header of the record.
//
// The ack: Redis has the entries, and with them what it has seen of the source. Only with appendfsync always do they
// survive a power cut; the sink warns once where Redis is set otherwise. A record that comes twice is there once, even
// if a connection died before its answer: each Write has a number, and Redis takes it once. So a stream has one sink,
// and a sink waits when another has begun to write there. The keys weir:seen:{STREAM}:writer and
// weir:seen:{STREAM}:SOURCE belong to the stream STREAM.
//
// The sink waits for a server that is away, loading, full or a replica. Any other error is a *stream.ConfigError. No
// error shows the URL's password.
func NewSink(cfg SinkConfig) (stream.Sink, error) {
	conn, err := NewConn(cfg.URL, sinkTimeout)
	if err != nil {
		return nil, &stream.ConfigError{Err: err}
	}
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	var writer [8]byte
	_, _ = rand.Read(writer[:])
	return &sink{
		cfg: cfg, conn: conn, script: rueidis.NewLuaScript(appendOnce), writer: hex.EncodeToString(writer[:]),
		name: fmt.Sprintf("redis at %s, stream %s", conn.Addr, cfg.Stream),
	}, nil
}

// sinkTimeout is how long Redis may take to answer before the connection is taken for dead: shorter
// than others', since one thread does all, and Write may be tried again at no cost.
const sinkTimeout = store.ResponseTimeout / 3

// appendOnce is what Redis runs for a Write.
//
//go:embed sink.lua
var appendOnce string

type sink struct {
	cfg    SinkConfig
	conn   *Conn
	script *rueidis.Lua
	writer string // names this sink
	name   string // in errors

	patience store.RetryBudget

	client rueidis.Client // of conn, since the last take
	taken  bool           // the stream is ours
	count  uint64         // Writes that Redis has taken
}

// Load returns what the stream has seen of the source, and makes the stream this sink's.
func (s *sink) Load(ctx context.Context, source uint64) ([]byte, error) {
	if err := s.take(ctx); err != nil {
		return nil, s.judge(ctx, err)
	}
	seen, err := s.client.Do(ctx, s.client.B().Get().Key(s.key(store.HexSource(source))).Build()).AsBytes()
	if err != nil && !rueidis.IsRedisNil(err) {
		return nil, s.judge(ctx, err)
	}
	return seen, nil
}

// Write appends the entries and what was seen with them, both or neither, and once.
func (s *sink) Write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	if err := s.take(ctx); err != nil {
		return s.judge(ctx, err)
	}
	mode := "append"
	if seen.Whole {
		mode = "replace"
	}
	args := make([]string, 0, 5+2*len(rs))
	args = append(args, s.token(s.count), s.token(s.count+1), strconv.Itoa(cmp.Or(s.cfg.MaxLen, math.MaxInt)), mode, rueidis.BinaryString(seen.Bytes))
	var id [store.IDBytes]byte
	for i := range rs {
		args = append(args, hex.EncodeToString(store.AppendID(id[:0], rs[i].ID)), rueidis.BinaryString(rs[i].Body))
		if len(rs[i].Header) > 0 {
			args = appendHeader(args, &rs[i])
		}
	}
	keys := []string{s.cfg.Stream, s.key("writer"), s.key(store.HexSource(seen.Source))}
	last, err := s.script.Exec(ctx, s.client, keys, args).ToString()
	if err != nil {
		return s.judge(ctx, err)
	}
	switch writer, count, _ := strings.Cut(last, "/"); {
	case last == s.token(s.count+1):
		s.count++
		s.patience.RecordSuccess()
		return nil
	case last == "", writer == s.writer: // Redis has an earlier state of this sink.
		s.cfg.Log.Warn("redis lost what it had acknowledged: appendfsync always would keep it",
			"stream", s.cfg.Stream, "writes", s.count, "kept", count)
		s.taken = false
		return stream.Retry(0, fmt.Errorf("%s: it lost what it had acknowledged", s.name))
	}
	return stream.Retry(0, fmt.Errorf("%s: another sink writes to it now: give each node a stream of its own, with {node} "+
		"in the name", s.name))
}

// appendHeader appends the fields that a record's headers are, and their number to its ID: below 0 for a whole file.
func appendHeader(args []string, r *stream.Record) []string {
	fields := 2 * len(r.Header)
	if r.IsFile() {
		fields = -fields
	}
	args[len(args)-2] += strconv.Itoa(fields)
	for _, name := range slices.Sorted(maps.Keys(r.Header)) {
		args = append(args, "header:"+name, r.Header[name])
	}
	return args
}

// token names the state of the stream after so many Writes of this sink.
func (s *sink) token(count uint64) string { return s.writer + "/" + strconv.FormatUint(count, 10) }

// key is the name of what is kept beside the stream, in its slot: what is between the first { and the next } of a name
// says the slot, else the whole name does.
func (s *sink) key(what string) string {
	stream := s.cfg.Stream
	if _, tag, ok := strings.Cut(stream, "{"); !ok || strings.IndexByte(tag, '}') < 1 {
		stream = "{" + stream + "}"
	}
	return "weir:seen:" + stream + ":" + what
}

// take connects if necessary, and claims the stream. From then on, Redis refuses the Writes that an earlier sink has in flight.
func (s *sink) take(ctx context.Context) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	client, fresh, err := s.conn.Client()
	if err != nil {
		return err
	}
	s.client = client
	if fresh {
		s.checkDurable(ctx)
	}
	if s.taken {
		return nil
	}
	err = s.client.Do(ctx, s.client.B().Set().Key(s.key("writer")).Value(s.token(s.count)).Build()).Error()
	s.taken = err == nil
	return err
}

// checkDurable warns where Redis says that it acks before its disk has what it acks.
func (s *sink) checkDurable(ctx context.Context) {
	got, err := s.client.Do(ctx, s.client.B().ConfigGet().Parameter("appendonly").Parameter("appendfsync").Build()).AsStrMap()
	if err == nil && (got["appendonly"] != "yes" || got["appendfsync"] != "always") {
		s.cfg.Log.Warn("redis acks what a power cut may take away: only appendfsync always keeps it",
			"stream", s.cfg.Stream, "appendonly", got["appendonly"], "appendfsync", got["appendfsync"])
	}
}

// judge says what is to be done about an error.
func (s *sink) judge(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	re, ok := rueidis.IsRedisErr(err)
	if !ok {
		return stream.Retry(0, fmt.Errorf("%s: %w", s.name, store.NetworkCause(dialerror.Explain(err))))
	}
	text, _, _ := strings.Cut(re.Error(), " script: ") // The rest is a position in our script.
	err = fmt.Errorf("%s: %s", s.name, text)
	m := store.Unclassified // no error of Redis is about one entry, so there is nothing to search for
	if passing, lasting := s.conn.HandleServerError(re); passing {
		m = store.Transient
	} else if lasting {
		m = store.Permanent
	}
	return s.patience.WrapError(m, err)
}

// Close ends the connection. Redis has all that was acked.
func (s *sink) Close() error {
	s.conn.Close()
	s.taken = false
	return nil
}
