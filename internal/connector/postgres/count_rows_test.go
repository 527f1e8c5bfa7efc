package postgres

import (
	"testing"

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
