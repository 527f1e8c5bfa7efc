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

// SinkConfig specifies the stream that a sink appends to.
type SinkConfig struct {
	URL    string // redis://[USER:PASSWORD@]HOST[:PORT][/DB], rediss:// or unix://
	Stream string
	MaxLen int          // approximate number of entries to trim the stream to; 0 means no trimming
	Log    *slog.Logger // nil discards the log
}

// NewSink returns a sink that appends each line of a record to a Redis stream as an entry. A record that holds an
// entire file is a single entry. The fields of an entry are id (the record's ID, as 80 hex digits), line (the line's
// index in the record, from 0), body, and header:NAME for each header of the record.
//
// A record is acked once Redis has its entries, together with the update to the sink's dedup set. They survive a power
// failure only with the Redis setting "appendfsync always", and the sink warns when it connects if that is not set.
//
// A record that is delivered twice is stored once, even if a connection breaks before the response arrives: each Write
// has a sequence number, and Redis applies each number once. Redis holds only one such number per stream, so a stream
// can have only one sink. A sink waits if another one has started to write to its stream. For a stream STREAM, the sink
// uses these additional keys:
//
//   - weir:seen:{STREAM}:writer, the writer key, identifies the current sink and counts its Writes.
//   - weir:seen:{STREAM}:SOURCE holds the dedup set of one source, that is, of one partition of a tap.
//
// The sink waits for a server that is unavailable, loading, full or a replica. Any other error is a
// *stream.ConfigError. No error contains the password of the URL.
func NewSink(cfg SinkConfig) (stream.Sink, error) {
	conn, err := NewConn(cfg.URL, sinkResponseTimeout)
	if err != nil {
		return nil, &stream.ConfigError{Err: err}
	}
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	var writerID [8]byte
	_, _ = rand.Read(writerID[:])
	return &sink{
		cfg: cfg, conn: conn, script: rueidis.NewLuaScript(appendScript), writerID: hex.EncodeToString(writerID[:]),
		displayName: fmt.Sprintf("redis at %s, stream %s", conn.Addr, cfg.Stream),
	}, nil
}

// sinkResponseTimeout is how long Redis may take to respond before the connection is considered dead. It is shorter
// than the timeout of weir's other database sinks, because a single thread serves all of Redis's requests, and because
// a needless retry is harmless: Redis applies each Write only once.
const sinkResponseTimeout = store.ResponseTimeout / 3

// appendScript is the Lua script that performs a Write atomically on the server.
//
//go:embed sink.lua
var appendScript string

// sink applies each Write to its stream only once, by a compare-and-swap on the stream's writer key. That key holds a
// token made of writerID and writeCount. The script applies a Write only if it finds the expected token, and then
// advances it.
type sink struct {
	cfg         SinkConfig
	conn        *Conn
	script      *rueidis.Lua
	writerID    string // random; distinguishes this sink from all others
	displayName string // identifies the sink in errors

	retryBudget store.RetryBudget // limits how long an error is retried if it is unknown whether it is transient

	client     rueidis.Client // client of conn, as of the last call of ensureOwnership
	ownsStream bool           // this sink has stored its token in the writer key
	writeCount uint64         // Writes that Redis has applied
}

// Load implements stream.Sink. It takes ownership of the stream, and returns the stored dedup set of a source.
func (s *sink) Load(ctx context.Context, source uint64) ([]byte, error) {
	if err := s.ensureOwnership(ctx); err != nil {
		return nil, s.classifyError(ctx, err)
	}
	dedupSet, err := s.client.Do(ctx, s.client.B().Get().Key(s.sameSlotKey(store.HexSource(source))).Build()).AsBytes()
	if err != nil && !rueidis.IsRedisNil(err) {
		return nil, s.classifyError(ctx, err)
	}
	return dedupSet, nil
}

// Write implements stream.Sink. It appends the entries and updates the dedup set atomically, and at most once.
func (s *sink) Write(ctx context.Context, records []stream.Record, dedupUpdate stream.Seen) error {
	if err := s.ensureOwnership(ctx); err != nil {
		return s.classifyError(ctx, err)
	}
	dedupMode := "append"
	if dedupUpdate.Whole { // the update is a complete snapshot of the dedup set
		dedupMode = "replace"
	}
	// The script takes the expected token, the next token, the maximum length of the stream, the dedup mode and the dedup
	// update. The ID, body and headers of each record follow.
	args := make([]string, 0, 5+2*len(records))
	args = append(args, s.writerToken(s.writeCount), s.writerToken(s.writeCount+1),
		strconv.Itoa(cmp.Or(s.cfg.MaxLen, math.MaxInt)), dedupMode, rueidis.BinaryString(dedupUpdate.Bytes))
	var id [store.IDBytes]byte
	for i := range records {
		args = append(args, hex.EncodeToString(store.AppendID(id[:0], records[i].ID)), rueidis.BinaryString(records[i].Body))
		if len(records[i].Header) > 0 {
			args = appendHeaderArgs(args, &records[i])
		}
	}
	keys := []string{s.cfg.Stream, s.sameSlotKey("writer"), s.sameSlotKey(store.HexSource(dedupUpdate.Source))}
	storedToken, err := s.script.Exec(ctx, s.client, keys, args).ToString()
	if err != nil {
		return s.classifyError(ctx, err)
	}
	switch writerID, count, _ := strings.Cut(storedToken, "/"); {
	case storedToken == s.writerToken(s.writeCount+1):
		s.writeCount++
		s.retryBudget.RecordSuccess()
		return nil
	// The writer key is missing, or holds another token of this sink. Redis has thus lost Writes, as it can in a crash.
	case storedToken == "", writerID == s.writerID:
		s.cfg.Log.Warn("redis lost acknowledged writes: set appendfsync always to prevent this",
			"stream", s.cfg.Stream, "writes", s.writeCount, "kept", count)
		s.ownsStream = false
		return stream.Retry(0, fmt.Errorf("%s: it lost acknowledged writes", s.displayName))
	}
	return stream.Retry(0, fmt.Errorf("%s: another sink writes to it now: give each node a stream of its own, with {node} "+
		"in the name", s.displayName))
}

// appendHeaderArgs appends a record's headers to the script arguments, as field names and values. args must end with the
// record's ID and body. To tell the script how many header arguments follow, their count is added to the end of the ID
// string. A negative count means that the record is a file or a document, and must not be split into lines.
func appendHeaderArgs(args []string, r *stream.Record) []string {
	argCount := 2 * len(r.Header)
	if r.IsIndivisible() {
		argCount = -argCount
	}
	args[len(args)-2] += strconv.Itoa(argCount)
	for _, name := range slices.Sorted(maps.Keys(r.Header)) {
		args = append(args, "header:"+name, r.Header[name])
	}
	return args
}

// writerToken returns the value of the writer key after count Writes of this sink.
func (s *sink) writerToken(count uint64) string {
	return s.writerID + "/" + strconv.FormatUint(count, 10)
}

// sameSlotKey returns the name of a key that belongs to the stream, and has the same hash slot in a Redis cluster.
// Redis hashes the text between the first { and the next } of a name, or else the entire name.
func (s *sink) sameSlotKey(suffix string) string {
	stream := s.cfg.Stream
	if _, tag, ok := strings.Cut(stream, "{"); !ok || strings.IndexByte(tag, '}') < 1 {
		stream = "{" + stream + "}"
	}
	return "weir:seen:" + stream + ":" + suffix
}

// ensureOwnership connects if necessary, and stores this sink's token in the writer key unless it has done so before.
// From then on, Redis rejects any Writes that an earlier sink still has in flight.
func (s *sink) ensureOwnership(ctx context.Context) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	client, isNew, err := s.conn.Client()
	if err != nil {
		return err
	}
	s.client = client
	if isNew {
		s.warnIfNotDurable(ctx)
	}
	if s.ownsStream {
		return nil
	}
	err = s.client.Do(ctx, s.client.B().Set().Key(s.sameSlotKey("writer")).Value(s.writerToken(s.writeCount)).Build()).Error()
	s.ownsStream = err == nil
	return err
}

// warnIfNotDurable logs a warning if Redis is configured to acknowledge writes before it has synced them to disk.
func (s *sink) warnIfNotDurable(ctx context.Context) {
	config, err := s.client.Do(ctx, s.client.B().ConfigGet().Parameter("appendonly").Parameter("appendfsync").Build()).AsStrMap()
	if err == nil && (config["appendonly"] != "yes" || config["appendfsync"] != "always") {
		s.cfg.Log.Warn("redis may lose acknowledged writes in a power failure: set appendfsync always to prevent this",
			"stream", s.cfg.Stream, "appendonly", config["appendonly"], "appendfsync", config["appendfsync"])
	}
}

// classifyError converts err to a stream.Retry or a *stream.ConfigError, unless ctx is done.
func (s *sink) classifyError(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	re, ok := rueidis.IsRedisErr(err)
	if !ok {
		return stream.Retry(0, fmt.Errorf("%s: %w", s.displayName, store.NetworkCause(dialerror.Explain(err))))
	}
	text, _, _ := strings.Cut(re.Error(), " script: ") // The rest is a location in the Lua script.
	err = fmt.Errorf("%s: %s", s.displayName, text)
	// Redis never rejects an individual entry, so the error is never classified as that of a bad record.
	class := store.Unclassified
	if transient, permanent := s.conn.HandleServerError(re); transient {
		class = store.Transient
	} else if permanent {
		class = store.Permanent
	}
	return s.retryBudget.WrapError(class, err)
}

// Close closes the connection. Everything that was acked is already in Redis.
func (s *sink) Close() error {
	s.conn.Close()
	s.ownsStream = false
	return nil
}
