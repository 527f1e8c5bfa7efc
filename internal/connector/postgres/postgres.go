// Package postgres has the taps that read a table or a query of Postgres, and what they share with the sink.
//
//	server ──rows as text──> encoder ──JSON──> spool ──> cutter ──> lines or blocks
//
// A statement's result is read to its end into a spool, so no transaction waits for the pipeline. All transactions are read-only. The
// package starts no goroutine. DESIGN.md says why no row is lost.
package postgres

import (
	"cmp"
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"weir/stream"
)

// application is the name under which the server lists a tap's connections.
const application = "weir tap"

// Config says what a tap reads, and how it cuts records. Either Table or Query is set.
type Config struct {
	URL    string
	Table  string        // NAME or SCHEMA.NAME
	Cursor []string      // the columns by which Table is read; nil: its primary key
	Poll   time.Duration // between two looks for new rows of Table; 0: one pass
	Query  string

	Block      bool         // a record is a block of rows, and not one row
	BlockBytes int          // with Block: the bytes of each; 0: they grow with the input
	RecordMax  int          // bytes of a record; 0: stream.RecordBytesMax
	Dir        string       // holds results that are too large for memory; "": the temporary directory
	JournalDir string       // keeps the rows of Table until they are acked; "": each reader gives them new IDs
	Log        *slog.Logger // nil: discard
}

// NewTap returns a tap whose lines are rows, as JSON objects. It has one partition, which all nodes of its role see, and connects when that
// is read. It waits for a server that is away. A server that refuses it is a *stream.ConfigError. No error shows the URL's password.
func NewTap(cfg Config) (stream.Tap, error) {
	src, err := newSource(cfg, application)
	switch {
	case err != nil:
		return nil, err
	case cfg.Query != "":
		return &queryTap{source: src}, nil
	}
	return tableTap{source: src, gauge: &gauge{view: newView(src)}}, nil
}

func newSource(cfg Config, application string) (*source, error) {
	conn, err := ParseURL(cfg.URL, application)
	if err != nil {
		return nil, err
	}
	conn.RuntimeParams["client_encoding"] = "UTF8"
	cfg.RecordMax, cfg.Log = cmp.Or(cfg.RecordMax, stream.RecordBytesMax), cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	addr := net.JoinHostPort(conn.Host, strconv.Itoa(int(conn.Port)))
	src := &source{Config: cfg, conn: &conn.Config, database: fmt.Sprintf("postgres://%s/%s", addr, cmp.Or(conn.Database, conn.User))}
	src.slow = slowAfter
	src.name = "postgres at " + addr + ", table " + cfg.Table
	if cfg.Query != "" {
		src.name = "postgres at " + addr + ", query"
	}
	return src, nil
}

// source is what both kinds of taps and a lookup have.
type source struct {
	Config
	status
	conn     *pgconn.Config
	database string // begins the name of the partition
	name     string // in messages

	restarts atomic.Int64 // how often a table was read from its start again
}

// Shared implements stream.SharedTap.
func (*source) Shared() bool { return true }

func badConfig(format string, args ...any) error {
	return &stream.ConfigError{Err: fmt.Errorf(format, args...)}
}

// named puts the tap's name before an error.
func (s *source) named(err error) error { return fmt.Errorf("%s: %w", s.name, err) }
