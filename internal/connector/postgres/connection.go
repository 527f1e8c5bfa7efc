package postgres

// This file has the parts that the taps and the sink share: parsing the URL of a server, and classifying its errors.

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

// ParseURL returns the connection settings for url. The server lists the connection under applicationName, unless
// the URL sets its own application_name. An error is a *stream.ConfigError, and contains no part of the URL.
func ParseURL(url, applicationName string) (*pgx.ConnConfig, error) {
	cfg, err := pgx.ParseConfig(url)
	if err != nil { // the driver's message may quote the URL, including its password
		return nil, &stream.ConfigError{Err: errors.New("postgres: the URL cannot be parsed: write it as " +
			"postgres://USER:PASSWORD@HOST:PORT/DATABASE")}
	}
	// The driver's default is to cache prepared statements. That fails behind a connection pooler, which may give each
	// transaction a different server connection.
	if cfg.DefaultQueryExecMode == pgx.QueryExecModeCacheStatement {
		cfg.DefaultQueryExecMode = pgx.QueryExecModeExec
	}
	if cfg.RuntimeParams["application_name"] == "" {
		cfg.RuntimeParams["application_name"] = applicationName
	}
	return cfg, nil
}

// describeConnectionError shortens an error that did not come from the server to one sentence. The driver's own message
// has a line for each connection attempt. store.NetworkCause, a helper for all sinks that write to an external store,
// strips the operation and the address from a network error.
func describeConnectionError(err error) error {
	if _, ok := errors.AsType[*pgconn.ConnectError](err); !ok {
		return store.NetworkCause(err)
	}
	cause := store.NetworkCause(err).Error()
	if i := strings.LastIndex(cause, ": "); i >= 0 {
		cause = cause[i+2:]
	}
	return fmt.Errorf("the server cannot be reached (%s): check the url, and that the server is running", cause)
}

// codeProtocolViolation is the SQLSTATE that PgBouncer uses for all of its errors. Only the message distinguishes a
// rejected login from an outage.
const codeProtocolViolation = "08P01"

var loginRejectedPattern = regexp.MustCompile(`(?i)^(\S+ )?(authentication|auth) failed|^no such (user|database)|^login rejected|^SSL required|^unsupported startup parameter`)

// CodeQueryCanceled is the SQLSTATE of a statement that was canceled, typically by statement_timeout.
const CodeQueryCanceled = "57014"

// classBySQLState classifies errors by their SQLSTATE (PostgreSQL manual, appendix A). A full code takes precedence
// over its two-character prefix. Codes that are not listed are store.Unclassified.
var classBySQLState = map[string]store.ErrorClass{
	"08": store.Transient, // connection exception
	"0A": store.Permanent, // feature not supported
	"22": store.BadRecord, // data exception
	"23": store.BadRecord, // integrity constraint violation
	"25": store.Transient, // invalid transaction state: the server is a read-only standby, or a transaction took too long
	"26": store.Transient, // the prepared statement is on another connection of a pooler
	"28": store.Permanent, // invalid authorization
	"3D": store.Permanent, // no such database
	"3F": store.Permanent, // no such schema
	"40": store.Transient, // transaction rollback: deadlock, serialization failure
	"42": store.Permanent, // syntax error or access rule violation
	"44": store.BadRecord, // WITH CHECK OPTION of a view
	"53": store.Transient, // insufficient resources
	"57": store.Transient, // operator intervention, such as a shutdown
	"58": store.Transient, // system error on the server

	"2200H":           store.Unclassified, // a sequence is exhausted
	"42P05":           store.Transient,    // duplicate prepared statement: a pooler gave us another client's connection
	"55P03":           store.Transient,    // lock not available
	"57P04":           store.Permanent,    // the database was dropped
	CodeQueryCanceled: store.Unclassified,
}

// userFunctionPattern matches the context of an error that was raised in a user-defined function, such as a trigger.
var userFunctionPattern = regexp.MustCompile(`(?m)^(PL/|SQL)`)

// ClassifyError reports whether a server error is caused by the record, is transient, or is permanent. It returns
// store.Unclassified if the SQLSTATE does not settle that, or cannot be trusted because user code raised the error.
func ClassifyError(e *pgconn.PgError) store.ErrorClass {
	if e.Code == codeProtocolViolation && loginRejectedPattern.MatchString(e.Message) {
		return store.Permanent
	}
	class, ok := classBySQLState[e.Code]
	if !ok {
		class = classBySQLState[e.Code[:min(2, len(e.Code))]]
	}
	// Routine is the C function of the server that raised the error. For these functions, the SQLSTATE does not show
	// whether the record is at fault.
	switch e.Routine {
	case "exec_stmt_raise", "PLy_elog_impl", "PLy_output", // raised by user code, which can choose any SQLSTATE
		"ExecWithCheckOptions", // a row security policy may reject one row or all of them
		"int84", "int82":       // a default value, usually from a sequence, has outgrown its column
		// The exception is 44000, a violation of a view's WITH CHECK OPTION, which does blame the row.
		if e.Code != "44000" || e.Routine != "ExecWithCheckOptions" {
			return store.Unclassified
		}
	}
	// The field Where holds the call stack of the SQL functions in which the error occurred.
	if class != store.Transient && userFunctionPattern.MatchString(e.Where) {
		return store.Unclassified
	}
	return class
}
