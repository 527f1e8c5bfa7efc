package postgres

// What the tap and the sink share: the URL of a server, and the meaning of its errors.

import (
	"errors"
	"regexp"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"weir/stream"
)

// ParseURL returns the settings of a connection. The server shows it as application, unless the URL has another name. The error is a
// *stream.ConfigError, and shows nothing of the URL.
func ParseURL(url, application string) (*pgx.ConnConfig, error) {
	cfg, err := pgx.ParseConfig(url)
	if err != nil { // its text may hold what it could not read
		return nil, &stream.ConfigError{Err: errors.New("postgres: the URL cannot be read: write it as " +
			"postgres://USER:PASSWORD@HOST:PORT/DATABASE")}
	}
	if cfg.DefaultQueryExecMode == pgx.QueryExecModeCacheStatement { // the default; a pooler may give each transaction another connection
		cfg.DefaultQueryExecMode = pgx.QueryExecModeExec
	}
	if cfg.RuntimeParams["application_name"] == "" {
		cfg.RuntimeParams["application_name"] = application
	}
	return cfg, nil
}

// Meaning is what an error of the server says about a statement.
type Meaning int

// The meanings of errors.
const (
	Unknown Meaning = iota // its code does not tell
	OfData                 // a row is at fault
	Passes                 // the statement may succeed later
	Lasts                  // somebody must change the database or the pipeline
)

// TimedOut is the SQLSTATE of a statement that was cancelled.
const TimedOut = "57014"

// sqlStates are the classes and codes of SQLSTATE that tell (PostgreSQL manual, appendix A).
var sqlStates = map[string]Meaning{
	"08": Passes, // connection
	"0A": Lasts,  // feature not supported
	"22": OfData, // data
	"23": OfData, // integrity constraint
	"25": Passes, // transaction state: a standby, or a transaction that took too long
	"26": Passes, // a prepared statement that is on another connection
	"28": Lasts,  // who we are
	"3D": Lasts,  // database
	"3F": Lasts,  // schema
	"40": Passes, // rolled back: deadlock, serialization
	"42": Lasts,  // syntax or access
	"44": OfData, // check option of a view
	"53": Passes, // resources
	"57": Passes, // an operator's: shutdown
	"58": Passes, // the server's system

	"2200H":  Unknown, // a sequence is used up
	"42P05":  Passes,  // a prepared statement of another: a pooler gave us its connection
	"55P03":  Passes,  // a lock
	"57P04":  Lasts,   // the database was dropped
	TimedOut: Unknown,
}

// inFunction matches the context of an error that comes from a user's function, such as a trigger.
var inFunction = regexp.MustCompile(`(?m)^(PL/|SQL)`)

// MeaningOf is the meaning of an error of Postgres.
func MeaningOf(e *pgconn.PgError) Meaning {
	m, ok := sqlStates[e.Code]
	if !ok {
		m = sqlStates[e.Code[:min(2, len(e.Code))]]
	}
	switch e.Routine {
	case "exec_stmt_raise", "PLy_elog_impl", "PLy_output", // the user chose the code
		"ExecWithCheckOptions", // a policy may refuse one row or all
		"int84", "int82":       // a default, mostly a sequence, has outgrown its column
		if e.Code != "44000" || e.Routine != "ExecWithCheckOptions" {
			return Unknown
		}
	}
	if m != Passes && inFunction.MatchString(e.Where) {
		return Unknown
	}
	return m
}
