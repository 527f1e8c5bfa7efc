package postgres

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"weir/internal/base/colname"
	"weir/internal/connector"
	"weir/internal/connector/postgres/postgresconfig"
	"weir/internal/connector/store"
	"weir/internal/connector/text"
	"weir/internal/record/rowtype"
	"weir/stream"
)

// Lookup fetches the rows of a table by the values of one column. The lookup step uses it to add columns of a
// database to its records. A Lookup is not safe for concurrent use.
type Lookup struct {
	session session // the connection to the server, which is opened on demand
	column  string
	rowType *rowtype.Row
}

// RowType implements connector.TypedLookupTable.
func (l *Lookup) RowType() *rowtype.Row { return l.rowType }

// OpenLookup implements postgresconfig.Driver. It does not connect until the first Select.
func (Driver) OpenLookup(s *postgresconfig.LookupSettings, column string, marksTypes bool) (connector.LookupTable, error) {
	src, err := newDataSource(Config{URL: string(s.URL), Table: s.Table, text: text.WithTypedValues(text.Config{}, marksTypes)}, "weir lookup")
	// Each transaction sets a savepoint, to which filterValidKeys rolls back after a failed statement.
	return &Lookup{session: session{dataSource: src, setupSQL: "; SAVEPOINT lookup", txTimeout: responseTimeout}, column: column}, err
}

// DigestRows implements postgresconfig.Driver. The server scans the table, and sends only the digest.
func (Driver) DigestRows(ctx context.Context, s *postgresconfig.LookupSettings) (digest string, _ error) {
	src, err := newDataSource(Config{URL: string(s.URL), Table: s.Table}, "weir lookup")
	if err != nil {
		return "", err
	}
	session, table := &session{dataSource: src}, pgx.Identifier(strings.Split(s.Table, ".")).Sanitize()
	defer session.close()
	err = session.runTx(ctx, func(ctx context.Context) error {
		row, err := session.queryRow(ctx, "SELECT count(*), sum(hashtextextended(row_to_json(r.*)::text, 0)) FROM "+table+" r")
		digest = strings.Join(row, " ")
		return err
	})
	return digest, err
}

// Select calls yield for each row whose column equals one of texts, the keys to search for. It passes the index of that
// text, and the row as the same JSON that a Postgres tap would emit. Equality follows the type and collation of the
// column, and a text that is not a valid value of the type matches nothing. An outage is returned as a stream.Retry.
func (l *Lookup) Select(ctx context.Context, texts []string, yield func(textIndex int, row []byte) error) error {
	err := l.session.runTxWithTimeout(ctx, func(ctx context.Context) error { return l.query(ctx, texts, yield) })
	if err == nil {
		return nil
	}
	// An error is marked as permanent by attaching the exit code with which weir should stop. classifyError adds that mark
	// if a retry cannot help. Any error that is still unmarked afterwards is retried.
	if stream.ExitCode(err) == 0 {
		err = l.session.classifyError(err)
	}
	if stream.ExitCode(err) == 0 {
		return stream.Retry(0, l.session.wrapError(err)) // with 0, the caller chooses the delay
	}
	return l.session.wrapError(err)
}

// query does the work of Select inside a transaction.
func (l *Lookup) query(ctx context.Context, texts []string, yield func(textIndex int, row []byte) error) error {
	table := pgx.Identifier(strings.Split(l.session.Table, ".")).Sanitize()
	// The encoder converts rows to JSON. It is a slice that describes each column of the table.
	encoder, err := l.session.newRowEncoder(ctx, "SELECT * FROM "+table)
	if err != nil {
		return err
	}
	if l.rowType, err = l.session.rowType(ctx, encoder); err != nil {
		return err
	}
	keyColumn, err := colname.Index(encoder.names(), l.column)
	if err != nil {
		return configErrorf("it %v", err)
	}
	if keyColumn < 0 {
		return configErrorf("it has no column %s", l.column)
	}
	expr, typeName, err := l.comparisonExpr(ctx, encoder[keyColumn])
	if err != nil {
		return err
	}
	// The subquery finds the matching rows. They are then joined with the numbered keys, to tell which key each row
	// matches. OFFSET 0 stops the planner from merging the subquery into the join. The subquery can then use an index, even
	// through a view that groups its rows.
	sql := fmt.Sprintf("SELECT %[1]s, k.n FROM (SELECT * FROM %[2]s r WHERE %[3]s = ANY ($1::%[4]s[]) OFFSET 0) r "+
		"JOIN unnest($1::%[4]s[]) WITH ORDINALITY k (value, n) ON %[3]s = k.value", strings.Join(encoder.selectList(), ", "), table, expr, typeName)
	searchKeys := func(keys []lookupKey) error {
		result := l.session.conn.ExecParams(ctx, sql, [][]byte{arrayLiteral(keys)}, nil, nil, nil)
		for result.NextRow() {
			values := result.Values()
			// The extra last column is k.n, the index of the matching key, counted from 1.
			n := parseInt(string(values[len(encoder)]))
			if err := yield(keys[n-1].index, encoder.appendRow(nil, values)); err != nil {
				return err // The session closes its connection, which discards the remaining rows.
			}
		}
		_, err := result.Close()
		return err
	}
	var candidates []lookupKey
	for index, text := range texts {
		if mayBeValidValue(encoder[keyColumn].typeOID, text) {
			candidates = append(candidates, lookupKey{index, text})
		}
	}
	searchErr := searchKeys(candidates)
	if !mayBeInvalidValueError(searchErr) {
		return searchErr
	}
	// A single text that is invalid for the type fails the whole statement before it returns any row. Find such texts,
	// and search again without them.
	valid, err := l.filterValidKeys(ctx, typeName, candidates)
	if err != nil {
		return err
	}
	if len(valid) == len(candidates) {
		return searchErr
	}
	return searchKeys(valid)
}

// lookupKey is a text to search for, with its index in the argument of Select.
type lookupKey struct {
	index int
	text  string
}

var arrayEscaper = strings.NewReplacer(`\`, `\\`, `"`, `\"`)

// arrayLiteral returns the texts of keys as a Postgres array literal.
func arrayLiteral(keys []lookupKey) []byte {
	items := make([]string, len(keys))
	for i, k := range keys {
		items[i] = `"` + arrayEscaper.Replace(k.text) + `"`
	}
	return []byte("{" + strings.Join(items, ",") + "}")
}

// comparisonExpr returns the SQL expression by which the column c is compared with a key, and the type of that
// expression. The expression refers to the table by the alias r. The type has no length or precision, since a cast to a
// type such as varchar(5) would truncate or round the key. JSON, XML, arrays, composite types and geometric types are
// compared by the text that they have in an emitted row.
func (l *Lookup) comparisonExpr(ctx context.Context, c resultColumn) (expr, typeName string, err error) {
	expr = "r." + quoteIdent(c.name)
	row, err := l.session.queryRow(ctx, "SELECT format_type(oid, -1), typcategory FROM pg_type WHERE oid = $1", fmt.Append(nil, c.typeOID))
	if err != nil {
		return "", "", err
	}
	typeName, category := row[0], row[1]
	// The categories A, C and G are arrays, composite types and geometric types.
	if c.format == formatJSON || c.typeOID == pgtype.XMLOID || strings.Contains("ACG", category) {
		return "(to_json(" + expr + ") #>> '{}')", "text", nil
	}
	return expr + "::" + typeName, typeName, nil // If the column's type comes from CREATE DOMAIN, this casts to the underlying type.
}

// uuidPattern matches every spelling of a UUID that the server accepts.
var uuidPattern = regexp.MustCompile(`^\{?([0-9a-fA-F]{4}-?){8}\}?$`)

// mayBeValidValue is a local check for the usual key types. It returns false if text cannot be a value of the type
// oid, which saves the round trips of filterValidKeys.
func mayBeValidValue(oid uint32, text string) bool {
	var err error
	switch oid {
	case pgtype.Int2OID:
		_, err = strconv.ParseInt(strings.TrimSpace(text), 10, 16)
	case pgtype.Int4OID:
		_, err = strconv.ParseInt(strings.TrimSpace(text), 10, 32)
	case pgtype.Int8OID:
		_, err = strconv.ParseInt(strings.TrimSpace(text), 10, 64)
	case pgtype.NumericOID, pgtype.Float4OID, pgtype.Float8OID:
		_, err = strconv.ParseFloat(strings.TrimSpace(text), 64)
		return !errors.Is(err, strconv.ErrSyntax)
	case pgtype.UUIDOID:
		return uuidPattern.MatchString(text)
	}
	return err == nil
}

// mayBeInvalidValueError reports whether err may mean that the server rejected a value. That includes every error from
// the server except a transient one and a cancellation, because types from extensions use arbitrary SQLSTATE codes.
func mayBeInvalidValueError(err error) bool {
	pe, ok := errors.AsType[*pgconn.PgError](err)
	return ok && ClassifyError(pe) != store.Transient && pe.Code != CodeQueryCanceled
}

// filterValidKeys returns the keys that are valid values of a type, and finds them by bisection. It first rolls
// back to the savepoint, so it may be called in a transaction that has failed.
func (l *Lookup) filterValidKeys(ctx context.Context, typeName string, keys []lookupKey) ([]lookupKey, error) {
	if err := l.session.conn.Exec(ctx, "ROLLBACK TO lookup").Close(); err != nil || len(keys) == 0 {
		return nil, err
	}
	_, err := l.session.queryRow(ctx, "SELECT cardinality($1::"+typeName+"[])", arrayLiteral(keys))
	if !mayBeInvalidValueError(err) {
		return keys, err
	}
	if len(keys) == 1 {
		// The key is invalid. The call with no keys only rolls back.
		return l.filterValidKeys(ctx, typeName, nil)
	}
	first, err := l.filterValidKeys(ctx, typeName, keys[:len(keys)/2])
	if err != nil {
		return nil, err
	}
	second, err := l.filterValidKeys(ctx, typeName, keys[len(keys)/2:])
	return slices.Concat(first, second), err
}

// Close closes the connection. A later Select opens a new one.
func (l *Lookup) Close() { l.session.close() }
