package longrun

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
)

func TestHungryOnlyWhenInputIsRead(t *testing.T) {
	dir := t.TempDir()
	s, ctx := startFrame(t, workerconfig.Config{Dir: dir, Sh: "until [ -e read ]; do sleep 0.01; done; while read -r line; do :; done"})
	await := func(hungry bool) {
		for s.Hungry() != hungry {
			select {
			case <-ctx.Done():
				t.Fatalf("Hungry never reports %v: %v", hungry, context.Cause(ctx))
			case <-time.After(time.Millisecond):
			}
		}
	}
	go func() { _ = s.HandleRecords(ctx, workertest.Records("a"), workertest.NewResults(1)) }() // returns when the program exits
	await(false)
	if err := os.WriteFile(filepath.Join(dir, "read"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	await(true)
}
