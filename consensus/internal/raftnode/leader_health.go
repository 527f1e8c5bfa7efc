package raftnode

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"weir/consensus/state"
	"weir/internal/base/rto"
	"weir/internal/failure/health"
)

// MeasureDisks returns the write latencies of this leader and of the other voters in s, for the decision to step down.
//
// A follower's latency is normally measured on the entries that it is sent. While the leader's own write hangs, it sends
// none, so it asks the followers to time a test write instead.
func (v *Voter) MeasureDisks(s *state.State) health.LeaderStats {
	own := v.writeLatency.stats()
	isHung := own.inProgress >= health.HungWriteThreshold
	var diskTests map[raft.ServerID]time.Duration
	if isHung {
		diskTests = v.callOtherVoters(s, awaitResponse, Request{TestDisk: true})
		// If all voters share a disk, the tests may have succeeded because it has just recovered. Check whether this node's write
		// still hangs.
		own.inProgress = min(own.inProgress, v.writeLatency.stats().inProgress)
	}
	// The leader is rated by a low estimate of its write latency, and followers by a high one, so that noise causes no
	// step-down.
	stats := health.LeaderStats{Write: own.lowEstimate, Pending: own.inProgress, Voters: len(s.Servers)}
	for _, server := range s.Servers {
		id := raft.ServerID(server)
		resp := v.transport.lastResponse(id)
		latency, diskTestPassed := diskTests[id]
		// Only a follower that has responded recently, and still has its Raft log on disk, can be the successor.
		isSilent := time.Since(resp.receivedAt) > awaitResponse.Timeout(v.transport.latencies.Slowest(server.Node()), 0)
		if id == v.id || resp.storeLost || isSilent || isHung && !diskTestPassed {
			continue
		}
		measured := v.transport.followerMeter(id).stats()
		if measured.stale && !isHung {
			latency = own.lowEstimate // A disk that has not been measured is no reason to step down.
		}
		latency = max(latency, measured.highEstimate, v.transport.latencies.reportedWrite(server.Node()))
		stats.Followers = append(stats.Followers, health.FollowerStats{Node: string(id), Write: latency})
	}
	return stats
}

// callOtherVoters sends a request to all other voters concurrently, and returns the latency of each successful call.
func (v *Voter) callOtherVoters(s *state.State, op rto.Operation, req Request) map[raft.ServerID]time.Duration {
	latencies := make(map[raft.ServerID]time.Duration)
	start := time.Now()
	var mu sync.Mutex
	var calls sync.WaitGroup
	for _, server := range s.Servers {
		if id := raft.ServerID(server); id != v.id {
			timeout := op.Timeout(v.transport.latencies.Slowest(server.Node()), 0)
			calls.Go(func() { // bounded by timeout
				if _, err := v.transport.call(id, timeout, req, nil); err == nil {
					mu.Lock()
					defer mu.Unlock()
					latencies[id] = time.Since(start)
				}
			})
		}
	}
	calls.Wait()
	return latencies
}

// AnnounceStepDown tells the other voters in s why this leader is about to step down.
func (v *Voter) AnnounceStepDown(s *state.State, reason string) {
	v.callOtherVoters(s, rto.Operation{Base: leaderTransferTimeout, RoundTrips: 1}, Request{Resigns: reason})
}

// LastResponse returns when a server last responded to an RPC from this one. storeLost reports that its node has restarted
// without its raft store.
func (v *Voter) LastResponse(server state.Server) (receivedAt time.Time, storeLost bool) {
	last := v.transport.lastResponse(raft.ServerID(server))
	return last.receivedAt, last.storeLost
}
