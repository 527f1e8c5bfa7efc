package postgres

import (
	"testing"

	"weir/internal/tier"
	"weir/node/servertest"
)

func TestHasRows(t *testing.T) {
	tier.In(t, tier.E2E)
	d := connectAsOwner(t, servertest.Postgres(t))
	d.exec(`CREATE TABLE emptied (n int); CREATE TABLE filled AS SELECT 1 AS n`)
	for table, want := range map[string]bool{"absent": false, "emptied": false, "filled": true, "public.Filled": true} {
		if got, err := HasRows(t.Context(), d.server.URL(), table); got != want || err != nil {
			t.Errorf("table %s: got %v, %v, want %v", table, got, err, want)
		}
	}
}
