package postgres

import (
	"testing"

	"weir/internal/connector"
	"weir/internal/connector/postgres/postgresconfig"
	"weir/internal/servertest"
	"weir/internal/tier"
)

func TestCountRows(t *testing.T) {
	tier.In(t, tier.E2E)
	d := connectAsOwner(t, servertest.Postgres(t))
	d.exec(`CREATE TABLE emptied (n int); CREATE TABLE filled AS SELECT generate_series(1, 3) AS n`)
	for table, want := range map[string]int64{"absent": 0, "emptied": 0, "filled": 2, "public.Filled": 2} {
		if got, err := (Driver{}).CountRows(t.Context(), d.server.URL(), table, 2); got != want || err != nil {
			t.Errorf("table %s: got %v, %v, want %v", table, got, err, want)
		}
	}
}

func TestDigestRows(t *testing.T) {
	tier.In(t, tier.E2E)
	d := connectAsOwner(t, servertest.Postgres(t))
	d.exec(`CREATE TABLE rates (id int, r text)`)
	previous := ""
	for _, c := range []struct {
		sql     string
		changes bool
	}{
		{`SELECT 1`, true},
		{`INSERT INTO rates VALUES (1, 'a'), (2, 'b')`, true},
		{`UPDATE rates SET r = 'a' WHERE id = 1`, false}, // The row moves to the end.
		{`UPDATE rates SET id = 3 - id`, true},
		{`ALTER TABLE rates RENAME r TO s`, true},
		{`DELETE FROM rates WHERE id = 1`, true},
	} {
		d.exec(c.sql)
		got, err := Driver{}.DigestRows(t.Context(), &postgresconfig.LookupSettings{URL: connector.URL(d.server.URL()), Table: "rates"})
		if err != nil || (got != previous) != c.changes {
			t.Errorf("after %s: got %q, %v after %q; want a change: %t", c.sql, got, err, previous, c.changes)
		}
		previous = got
	}
}
