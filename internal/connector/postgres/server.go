package postgres

// What the tap and the sink share: the URL of a server, and the meaning of its errors.

import (
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"weir/internal/connector/store"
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

// connectionError puts an error that the server has not sent into one sentence. The driver's has a line for each try.
func connectionError(err error) error {
	if _, ok := errors.AsType[*pgconn.ConnectError](err); !ok {
		return store.NetworkCause(err)
	}
	cause := store.NetworkCause(err).Error()
	if i := strings.LastIndex(cause, ": "); i >= 0 {
		cause = cause[i+2:]
	}
	return fmt.Errorf("the server cannot be reached (%s): check the url, and that the server runs", cause)
}

// protocolViolation is the SQLSTATE that PgBouncer gives all its errors, so only their text tells a refused login from an outage.
const protocolViolation = "08P01"

var refusedLogin = regexp.MustCompile(`(?i)^(\S+ )?(authentication|auth) failed|^no such (user|database)|^login rejected|^SSL required|^unsupported startup parameter`)

// CodeQueryCanceled is the SQLSTATE of a statement that was cancelled.
const CodeQueryCanceled = "57014"

// sqlStates are the classes and codes of SQLSTATE that tell (PostgreSQL manual, appendix A).
var sqlStates = map[string]store.ErrorClass{
	"08": store.Transient, // connection
	"0A": store.Permanent, // feature not supported
	"22": store.BadRecord, // data
	"23": store.BadRecord, // integrity constraint
	"25": store.Transient, // transaction state: a standby, or a transaction that took too long
	"26": store.Transient, // a prepared statement that is on another connection
	"28": store.Permanent, // who we are
	"3D": store.Permanent, // database
	"3F": store.Permanent, // schema
	"40": store.Transient, // rolled back: deadlock, serialization
	"42": store.Permanent, // syntax or access
	"44": store.BadRecord, // check option of a view
	"53": store.Transient, // resources
	"57": store.Transient, // an operator's: shutdown
	"58": store.Transient, // the server's system

	"2200H":           store.Unclassified, // a sequence is used up
	"42P05":           store.Transient,    // a prepared statement of another: a pooler gave us its connection
	"55P03":           store.Transient,    // a lock
	"57P04":           store.Permanent,    // the database was dropped
	CodeQueryCanceled: store.Unclassified,
}

// inFunction matches the context of an error that comes from a user's function, such as a trigger.
var inFunction = regexp.MustCompile(`(?m)^(PL/|SQL)`)

// ClassifyError is the meaning of an error of Postgres.
func ClassifyError(e *pgconn.PgError) store.ErrorClass {
	if e.Code == protocolViolation && refusedLogin.MatchString(e.Message) {
		return store.Permanent
	}
	m, ok := sqlStates[e.Code]
	if !ok {
		m = sqlStates[e.Code[:min(2, len(e.Code))]]
	}
	switch e.Routine {
	case "exec_stmt_raise", "PLy_elog_impl", "PLy_output", // the user chose the code
		"ExecWithCheckOptions", // a policy may refuse one row or all
		"int84", "int82":       // a default, mostly a sequence, has outgrown its column
		if e.Code != "44000" || e.Routine != "ExecWithCheckOptions" {
			return store.Unclassified
		}
	}
	if m != store.Transient && inFunction.MatchString(e.Where) {
		return store.Unclassified
	}
	return m
}
