package sink

import (
	"fmt"
	"strings"
	"time"

	sqlite3 "modernc.org/sqlite/lib"

	"weir/stream"
)

// meaning is what an error of a store says about a Write.
type meaning int

const (
	unknown  meaning = iota // waited out for patienceMax, then the run stops: no record is given up for it
	ofRecord                // the store does not take the record
	passes                  // the store takes it later
	lasts                   // somebody must change the store or the pipeline
)

// patienceMax is how long an error of unknown meaning is waited out: longer than a failover or a restart takes.
const patienceMax = 5 * time.Minute

// patience remembers since when a store has had errors of unknown meaning. The zero value has seen none.
type patience struct{ since time.Time }

// judge makes an error of that meaning one that a Write may return.
func (p *patience) judge(m meaning, err error) error {
	switch m {
	case ofRecord:
		return stream.Poison(err)
	case passes:
		return stream.Retry(0, err)
	case lasts:
		return &stream.ConfigError{Err: err}
	}
	if p.since.IsZero() {
		p.since = time.Now()
	}
	if time.Since(p.since) < patienceMax {
		return stream.Retry(0, err)
	}
	return &stream.ConfigError{Err: fmt.Errorf("%w, for %v now", err, patienceMax)}
}

// sqlStates are the classes of SQLSTATE, and those codes that mean something else than their class (PostgreSQL
// manual, appendix A).
var sqlStates = map[string]meaning{
	"08": passes,   // connection
	"09": ofRecord, // triggered action
	"0A": lasts,    // feature not supported
	"0L": lasts,    // invalid grantor
	"0P": lasts,    // invalid role
	"20": ofRecord, // case not found
	"21": ofRecord, // cardinality
	"22": ofRecord, // data
	"23": ofRecord, // integrity constraint
	"25": passes,   // transaction state: a standby, or a transaction that took too long
	"26": passes,   // a prepared statement that is on another connection
	"27": ofRecord, // triggered data change
	"28": lasts,    // who we are
	"2F": ofRecord, // function
	"38": ofRecord, // external function
	"39": ofRecord, // external function
	"3D": lasts,    // database
	"3F": lasts,    // schema
	"40": passes,   // rolled back: deadlock, serialization
	"42": lasts,    // syntax or access
	"44": ofRecord, // check option of a view
	"53": passes,   // resources
	"54": ofRecord, // limit of a row
	"55": passes,   // object in use, or locked
	"57": passes,   // an operator's: shutdown, cancel
	"58": passes,   // the server's system
	"72": passes,   // snapshot too old
	"F0": passes,   // configuration file
	"P0": ofRecord, // raised by a trigger

	"40002": ofRecord, // constraint, found at the end of the transaction
	"42P05": passes,   // a prepared statement of another: a pooler gave us its connection
	"55P02": lasts,    // a setting that cannot be changed
	"57P04": lasts,    // the database was dropped
}

// ofSQLState is the meaning of a code of Postgres.
func ofSQLState(code string) meaning {
	if m, ok := sqlStates[code]; ok {
		return m
	}
	return sqlStates[code[:min(2, len(code))]]
}

// sqliteCodes are the primary result codes (sqlite.org/rescode.html).
var sqliteCodes = map[int]meaning{
	sqlite3.SQLITE_ERROR:      lasts, // no such column, and the like
	sqlite3.SQLITE_PERM:       lasts,
	sqlite3.SQLITE_ABORT:      passes,
	sqlite3.SQLITE_BUSY:       passes,
	sqlite3.SQLITE_LOCKED:     passes,
	sqlite3.SQLITE_NOMEM:      passes,
	sqlite3.SQLITE_READONLY:   lasts,
	sqlite3.SQLITE_INTERRUPT:  passes,
	sqlite3.SQLITE_IOERR:      passes,
	sqlite3.SQLITE_CORRUPT:    lasts,
	sqlite3.SQLITE_FULL:       passes,
	sqlite3.SQLITE_CANTOPEN:   lasts,
	sqlite3.SQLITE_PROTOCOL:   passes,
	sqlite3.SQLITE_SCHEMA:     passes,
	sqlite3.SQLITE_TOOBIG:     ofRecord,
	sqlite3.SQLITE_CONSTRAINT: ofRecord,
	sqlite3.SQLITE_MISMATCH:   ofRecord,
	sqlite3.SQLITE_MISUSE:     lasts,
	sqlite3.SQLITE_NOLFS:      lasts,
	sqlite3.SQLITE_AUTH:       lasts,
	sqlite3.SQLITE_RANGE:      lasts,
	sqlite3.SQLITE_NOTADB:     lasts,
}

// redisKinds are the first words of errors of Redis.
var redisKinds = map[string]meaning{
	"ASK":         passes,
	"BUSY":        passes,
	"CLUSTERDOWN": passes,
	"LOADING":     passes,
	"MASTERDOWN":  passes,
	"MISCONF":     passes, // it cannot write to its disk
	"MOVED":       passes,
	"NOREPLICAS":  passes,
	"OOM":         passes,
	"READONLY":    passes, // a replica
	"TRYAGAIN":    passes,
	"UNKILLABLE":  passes,
	"CROSSSLOT":   lasts,
	"DENIED":      lasts,
	"NOAUTH":      lasts,
	"NOPERM":      lasts,
	"WRONGPASS":   lasts,
	"WRONGTYPE":   lasts,
}

// ofRedis is the meaning of an error of Redis. One that has no kind of its own comes without the word ERR.
func ofRedis(text string) meaning {
	for begin, m := range map[string]meaning{"max number of clients": passes, "unknown command": lasts, "DB index": lasts,
		"invalid DB index": lasts, "The user executing the script": lasts, "ACL failure in script": lasts} {
		if strings.HasPrefix(text, begin) {
			return m
		}
	}
	kind, _, _ := strings.Cut(text, " ")
	return redisKinds[kind]
}
