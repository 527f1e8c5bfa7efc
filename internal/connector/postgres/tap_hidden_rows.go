package postgres

// This file stops a tap that would miss rows without any error: because row security hides them, or because its position
// would be beyond the values that new rows are about to get.

import (
	"context"
	"fmt"
	"time"

	"weir/internal/connector/text"
)

const (
	// maxClockWait is how far a cursor may be ahead of the server's clock, as when a writer's clock is fast. The tap waits
	// until that time has passed.
	maxClockWait = 10 * time.Second
	// maxZoneOffset is how far the easternmost time zone is ahead of UTC, and so a valid time without a zone.
	maxZoneOffset = 14 * time.Hour
)

// rowSecurityRoutine is the server's function that rejects a statement to which a policy would apply.
const rowSecurityRoutine = "check_enable_rls"

const rowSecurityRemedy = "give the user BYPASSRLS, or to read only the rows that row security shows, run ALTER ROLE ... SET row_security = on"

// rejectHiddenRows makes the further statements of the transaction fail if a policy would filter their rows, as pg_dump does.
// It does not if the user has a setting of their own, or if the policies of table show every row. table is "" for a query.
func (s *session) rejectHiddenRows(ctx context.Context, table string) error {
	_, err := s.queryRows(ctx, `SELECT set_config(name, 'off', true) FROM pg_settings
		WHERE name = 'row_security' AND source NOT IN ('user', 'database user', 'client')
			AND (SELECT bool_and(polpermissive) AND bool_or(pg_get_expr(polqual, polrelid) = 'true') FROM pg_policy, unnest(polroles) r
				WHERE polrelid = to_regclass(nullif($1, '')) AND polcmd IN ('r', '*') AND polqual IS NOT NULL
					AND CASE WHEN r = 0 THEN true ELSE pg_has_role(r, 'USAGE') END) IS NOT TRUE`, []byte(table))
	return err
}

// checkPositionAhead returns an error if new rows may sort before the stored bound, or before the next one. Either may be zero.
// It must precede step 2 of a round, since it may wait for the clock.
func (ts *tableSession) checkPositionAhead(ctx context.Context, stored, next roundBound) error {
	if ts.Poll == 0 && ts.JournalDir == "" && stored.key == "" { // Nothing will continue after this round.
		return nil
	}
	column := ts.info.sortKey[0].name
	// The next bound is the greater one, so the stored one needs a check only to choose the advice.
	excess, remedy, err := ts.describeExcess(ctx, next)
	if err != nil || next.key != "" && excess == "" {
		return err
	}
	switch storedExcess, storedRemedy, err := ts.describeExcess(ctx, stored); {
	case err != nil:
		return err
	case storedExcess != "":
		return configErrorf("an earlier run has read up to %s %s, so new rows would be missed: %s, or else start over with --from-start",
			column, storedExcess, storedRemedy)
	case excess != "":
		return text.BadDataErrorf("a row has %s %s, so later rows would be missed: %s, or choose another cursor", column, excess, remedy)
	}
	return nil
}

// describeExcess returns the first value of a bound and what it is ahead of, or "" if new rows will sort after it.
func (ts *tableSession) describeExcess(ctx context.Context, bound roundBound) (excess, remedy string, _ error) {
	if bound.key == "" {
		return "", "", nil
	}
	value, tolerance := bound.key.values()[0], maxZoneOffset
	switch ts.info.sortKey[0].baseTypeName {
	case "smallint", "integer", "bigint", "numeric":
		sequence, err := ts.sequenceBehind(ctx, value)
		if err != nil || sequence == "" {
			return "", "", err
		}
		return fmt.Sprintf("%s, which is ahead of the sequence %s", value, sequence), "advance the sequence with setval", nil
	case "timestamp with time zone":
		tolerance = maxClockWait
	case "timestamp without time zone", "date":
	default:
		return "", "", nil
	}
	// The sleep applies only to an instant, and lasts until that has passed.
	row, err := ts.queryRow(ctx, `SELECT far, CASE WHEN NOT far AND $3 AND at > clock_timestamp() THEN pg_sleep_until(at) END
		FROM (SELECT $1::timestamptz, $1::timestamptz > clock_timestamp() + $2::int * interval '1 s') t (at, far)`,
		[]byte(value), fmt.Append(nil, int(tolerance.Seconds())), fmt.Append(nil, tolerance == maxClockWait))
	if err != nil || row[0] != "t" {
		return "", "", err
	}
	return value + ", which is in the future", "correct the clock or the row", nil
}

// sequenceBehind returns the name of the sequence that fills the cursor's first column, if it may still give a row a
// value up to the given one. It returns "" otherwise, and if the user may not see that sequence. A subscriber uses none.
func (ts *tableSession) sequenceBehind(ctx context.Context, value string) (string, error) {
	if ts.info.isSubscriber {
		return "", nil
	}
	// A default that computes with nextval, as for a Snowflake ID, says nothing about the size of the values.
	rows, err := ts.queryRows(ctx, `SELECT seqrelid::regclass, seqincrement,
				has_sequence_privilege(seqrelid, 'SELECT') AND (SELECT has_schema_privilege(relnamespace, 'USAGE') FROM pg_class WHERE oid = seqrelid)
			FROM pg_attribute
			LEFT JOIN pg_attrdef ON adrelid = attrelid AND adnum = attnum
			JOIN pg_sequence ON seqrelid = CASE WHEN attidentity <> '' THEN pg_get_serial_sequence(attrelid::regclass::text, attname)::regclass
				ELSE (SELECT refobjid FROM pg_depend WHERE classid = 'pg_attrdef'::regclass AND objid = pg_attrdef.oid
					AND pg_get_expr(adbin, adrelid) = format('nextval(%L::regclass)', refobjid::regclass) LIMIT 1) END
		WHERE attrelid = $1::regclass AND attnum = $2::int AND seqincrement > 0`,
		[]byte(ts.info.quotedName), []byte(ts.info.sortKey[0].attnum))
	if err != nil || len(rows) == 0 || rows[0][2] != "t" {
		return "", err
	}
	name, increment := rows[0][0], rows[0][1]
	row, err := ts.queryRow(ctx, "SELECT next, next <= $2::numeric FROM (SELECT last_value + is_called::int * $1::numeric FROM "+name+") s (next)",
		[]byte(increment), []byte(value))
	if err != nil || row[1] != "t" {
		return "", err
	}
	if ts.info.keyIsUnique && len(ts.info.sortKey) == 1 { // No row can get a value that is taken, as after an import of all IDs.
		filter := ts.newFilter().where("%s BETWEEN $1::int8 AND $2::numeric", qualifiedName(ts.info.sortKey[0].name))
		row, err = ts.queryRow(ctx, "SELECT count(*) > $2::numeric - $1::int8"+filter.fromClause(), []byte(row[0]), []byte(value))
		if err != nil || row[0] == "t" {
			return "", err
		}
	}
	return name, nil
}
