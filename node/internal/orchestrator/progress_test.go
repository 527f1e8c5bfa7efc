package orchestrator

import (
	"context"
	"io"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"
)

func TestStepsStallOnlyWhileStuck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		unread, log := io.Pipe()
		b := &fakeCluster{isLeader: true}
		o := New(Config{Self: "a", Members: b, ClusterLog: b, Electorate: b, Log: slog.New(slog.NewTextHandler(log, nil))})
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go o.Run(ctx)
		moves := func() bool {
			time.Sleep(time.Second)
			before := o.Steps()
			time.Sleep(time.Second)
			return o.Steps() != before
		}
		if moves() {
			t.Error("an orchestrator whose log blocks makes steps")
		}
		unread.Close()
		if !moves() {
			t.Error("an idle orchestrator makes no steps")
		}
	})
}
