package weir_test

import (
	"context"
	"testing"

	"weir"
	"weir/internal/connector"
	"weir/internal/connector/sqlite/sqliteconfig"
	"weir/internal/specfile"
	"weir/node"
)

// A program may use any one of these entry points alone. The test is not parallel, because it empties a driver's slot.
func TestEachEntryPointRegistersTheDrivers(t *testing.T) {
	t.Chdir(t.TempDir())
	const text = "pipeline: p\ngraph: in -> out\nroles: {in: {tap: {sh: echo a}}, out: {sink: {sqlite: {file: db, table: t}}}}"
	file, err := specfile.Parse("weir.yaml", []byte(text), nil)
	if err != nil {
		t.Fatal(err)
	}
	for name, enter := range map[string]func() error{
		"Pipeline.Run": func() error { return weir.Pipeline{Text: text, Log: discardLog}.Run(t.Context()) },
		"node.Assemble": func() error {
			_, err := node.Assemble(file, "p/out", node.AssembleOptions{Node: "a"})
			return err
		},
		"node.New": func() error { // A node builds the roles that are shipped to it.
			n, err := node.New(node.Config{ID: "a", Listen: "127.0.0.1:0"})
			if err == nil {
				ctx, cancel := context.WithCancel(t.Context())
				cancel()
				_ = n.Run(ctx) // only releases the socket
			}
			return err
		},
	} {
		sqliteconfig.Slot = connector.DriverSlot[sqliteconfig.Driver]{Kind: "sqlite"}
		if err := enter(); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if _, err := sqliteconfig.Slot.Driver(); err != nil {
			t.Errorf("after %s: %v", name, err)
		}
	}
}
