package lookup

import (
	"testing"

	"weir/internal/connector/postgres"
	"weir/internal/connector/postgres/postgresconfig"
	"weir/internal/connector/sqlite"
	"weir/internal/connector/sqlite/sqliteconfig"
)

func TestMain(m *testing.M) {
	postgresconfig.Slot.Register(postgres.Driver{})
	sqliteconfig.Slot.Register(sqlite.Driver{})
	m.Run()
}
