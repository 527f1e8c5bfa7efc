package longrun

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
)

func TestFrameTeardown(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for name, tc := range map[string]struct {
		sh, warning string
		deadline    time.Duration
	}{
		"outlasts the grace period": {sh: "exec >&-; sleep 2.3; : >saved"},
		"fails":                     {sh: ": >saved; exit 3", warning: "program failed at the end of its input"},
		"hangs":                     {sh: ": >saved; sleep 600", warning: "program was killed", deadline: 2 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var log bytes.Buffer
			pool, ctx := startFrame(t, workerconfig.Config{Dir: t.TempDir(), Log: workertest.NewLineLogger(&log), Deadline: tc.deadline,
				Sh: workertest.FrameScript(`echo "{\"id\":$id,\"done\":true}"`) + "; " + tc.sh})
			handleOrFail(t, ctx, pool, workertest.Records("a"))
			if err := pool.Audit(ctx); err != nil {
				t.Fatal(err)
			}
			if _, err := os.Stat(filepath.Join(pool.Dir, "saved")); err != nil {
				t.Error(err)
			}
			if got := log.String(); !strings.Contains(got, tc.warning) || tc.warning == "" && got != "" {
				t.Errorf("the log has %q, want %q", got, tc.warning)
			}
		})
	}
}

func TestStoppedRoleAwaitsTeardown(t *testing.T) {
	t.Parallel()
	cfg := workerconfig.Config{Frame: true, Procs: 1, Dir: t.TempDir(),
		Sh: workertest.FrameScript(`echo "{\"id\":$id,\"done\":true}"`) + "; exec >&-; sleep 0.3; : >saved"}
	p, ctx := workertest.NewRole(t, cfg)
	p.GracePeriod = 50 * time.Millisecond
	pool := NewFrameHandler(p, cfg)
	ctx, stop := context.WithCancel(ctx)
	go func() { // Run returns only after stop.
		defer stop()
		_ = pool.HandleRecords(ctx, workertest.Records("a"), workertest.NewResults(1)) // After a failure, nothing is saved.
	}()
	_ = pool.Run(ctx)
	if _, err := os.Stat(filepath.Join(pool.Dir, "saved")); err != nil {
		t.Error(err)
	}
}
