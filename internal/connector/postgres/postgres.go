// Package postgres connects weir to PostgreSQL. It has taps that read a table or a query, a sink that fills a table,
// and the client of the lookup step, which adds the matching row of a table to each line.
//
// In a tap, each row is encoded as JSON, buffered, and then framed into a record, by these types:
//
//	server ──rows as text──> rowEncoder ──JSON──> rowBuffer ──> recordFramer ──> lines or blocks
//
// The result of each statement is read completely into a buffer that can spill to disk, so backpressure from the
// pipeline never holds a transaction open. All transactions of the taps and the lookup are read-only. The package
// starts no goroutines. DESIGN.md explains why a tap loses no rows.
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

	"weir/internal/connector"
	"weir/internal/connector/text"
	"weir/stream"
)

// tapApplicationName is the application_name under which the server lists a tap's connections.
const tapApplicationName = "weir tap"

// Config specifies what a tap reads, and how it frames rows into records. Exactly one of Table and Query is set.
type Config struct {
	URL    string
	Table  string        // NAME or SCHEMA.NAME
	Cursor []string      // the columns by which Table is ordered, and whose values tell how far it was read; nil means its primary key
	Poll   time.Duration // interval between checks for new rows of Table; 0 means read it once
	Query  string
	// IsSnapshot makes the tap read all of Table with one SELECT, like a Query.
	IsSnapshot bool
	// Harm returns what happens if the tap reads rows again. nil means that this does no harm.
	Harm func() connector.RepeatHarm
	// TotalRole names a downstream role that adds each run's rows to those of earlier runs, or is "". See checkRowCount.
	TotalRole string
	// text has the fields that an upsert stores, and that the rows must therefore have. It also says whether values get their types.
	text text.Config

	Block      bool   // each record is a block of several rows, instead of a single row
	BlockBytes int    // target size of a block; 0 means that blocks grow as more input is read
	RecordMax  int    // maximum size of a record in bytes; 0 means stream.RecordBytesMax
	Dir        string // directory for results that do not fit in memory; "" means the temporary directory
	// JournalDir stores the rows of Table until they are acked, so that a restarted reader emits them with the same
	// record IDs. If it is "", unacked rows get new IDs after a restart.
	JournalDir string
	Log        *slog.Logger // nil discards the log
}

// NewTap returns a tap that emits each row as a line with a JSON object. The tap has a single partition, which all
// nodes of its role see, and it connects when that partition is first read.
//
// The tap waits for a server that is unavailable. If the server rejects it, the error is a *stream.ConfigError. No
// error contains the password of the URL.
func NewTap(cfg Config) (stream.Tap, error) {
	src, err := newDataSource(cfg, tapApplicationName)
	switch {
	case err != nil:
		return nil, err
	case cfg.Query != "" || cfg.IsSnapshot:
		return &queryTap{dataSource: src}, nil
	}
	// The lagMeter counts the rows that are not yet acked, over a connection of its own.
	return tableTap{dataSource: src, lag: &lagMeter{session: newTableSession(src)}}, nil
}

// newDataSource parses the URL and fills in the defaults of cfg. It does not connect.
func newDataSource(cfg Config, applicationName string) (*dataSource, error) {
	conn, err := ParseURL(cfg.URL, applicationName)
	if err != nil {
		return nil, err
	}
	conn.RuntimeParams["client_encoding"] = "UTF8"
	cfg.RecordMax, cfg.Log = cmp.Or(cfg.RecordMax, stream.RecordBytesMax), cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	addr := net.JoinHostPort(conn.Host, strconv.Itoa(int(conn.Port)))
	src := &dataSource{Config: cfg, connConfig: &conn.Config, databaseURL: fmt.Sprintf("postgres://%s/%s", addr, cmp.Or(conn.Database, conn.User))}
	src.waitReportDelay = defaultWaitReportDelay // how long the server may take to respond before the node's status mentions it
	src.displayName = "postgres at " + addr + ", table " + cfg.Table
	if cfg.Query != "" {
		src.displayName = "postgres at " + addr + ", query"
	}
	return src, nil
}

// dataSource holds the configuration and status that are common to the table tap, the query tap and the lookup.
type dataSource struct {
	Config
	waitStatus  // why the tap is currently waiting, for the node's status
	connConfig  *pgconn.Config
	databaseURL string // without credentials; prefix of the partition name
	displayName string // identifies the source in errors and logs

	// rewindCount is how often the tap went back to the start of its table, for example because the table was replaced. A
	// downstream aggregate uses it to avoid adding the rows of the new table to those of the old one.
	rewindCount atomic.Int64
}

// Shared implements stream.SharedTap. All nodes see the same database, so the orchestrator assigns the partition to
// one of them.
func (*dataSource) Shared() bool { return true }

func configErrorf(format string, args ...any) error {
	return &stream.ConfigError{Err: fmt.Errorf(format, args...)}
}

// wrapError prefixes err with the name of the source.
func (s *dataSource) wrapError(err error) error { return fmt.Errorf("%s: %w", s.displayName, err) }
