package orchestrator

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"weir/gossip"
	"weir/topology"
)

func TestLeaderWarnsOfMissingVoters(t *testing.T) {
	for runTime, want := range map[time.Duration]int{8 * time.Second: 0, 30 * time.Second: 1, 90 * time.Second: 2} {
		synctest.Test(t, func(t *testing.T) {
			b := &fakeCluster{isLeader: true, members: []gossip.Member{liveMember("a"), liveMember("bad"), liveMember("good")}}
			b.state.LogID, b.state.Voters = 7, []topology.NodeID{"a"}
			var warnings strings.Builder
			log := slog.New(slog.NewTextHandler(&warnings, &slog.HandlerOptions{Level: slog.LevelWarn}))
			ctx, cancel := context.WithTimeout(t.Context(), runTime)
			defer cancel()
			err := New(Config{Self: "a", Members: b, Reports: healthyReports, ClusterLog: b, Electorate: b, Log: log}).Run(ctx)
			if got := strings.Count(warnings.String(), `nodes="[bad good]" why="it does not stand"`); got != want || err != nil {
				t.Errorf("%d warnings in %v, want %d (%v): %s", got, runTime, want, err, &warnings)
			}
		})
	}
}
