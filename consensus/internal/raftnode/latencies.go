package raftnode

import (
	"maps"
	"sync"
	"time"

	"weir/consensus/internal/logstore"
	"weir/internal/base/rto"
	"weir/topology"
)

// Latencies holds a node's measurements of the network and of the disks, from which its timeouts follow. Round trips come
// from QUIC. Each node times its own writes, and reports the result in its messages. Latencies outlives a Voter, and is safe
// for concurrent use.
type Latencies struct {
	store     *logstore.Store // may be nil
	roundTrip func(topology.NodeID) time.Duration

	mu        sync.Mutex
	slowDisks map[topology.NodeID]writeReport
}

type writeReport struct {
	write      time.Duration
	receivedAt time.Time
}

// reportLifetime is how long the report of a node that has fallen silent still counts.
const reportLifetime = rto.Max

// NewLatencies returns the measurements of the node that has the given store. roundTrip returns 0 if it is unknown.
func NewLatencies(store *logstore.Store, roundTrip func(topology.NodeID) time.Duration) *Latencies {
	return &Latencies{store: store, roundTrip: roundTrip, slowDisks: make(map[topology.NodeID]writeReport)}
}

// OwnWrite returns the write latency that this node reports, which is 0 if its disk is quick.
func (l *Latencies) OwnWrite() time.Duration {
	if write := l.store.WriteLatency(); write > rto.QuickWrite {
		return write
	}
	return 0
}

// RecordWrite stores what a peer has reported as its OwnWrite.
func (l *Latencies) RecordWrite(peer topology.NodeID, write time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.slowDisks, func(id topology.NodeID, r writeReport) bool {
		return id == peer || time.Since(r.receivedAt) > reportLifetime
	})
	if write > 0 {
		l.slowDisks[peer] = writeReport{write, time.Now()}
	}
}

// Slowest returns the longest round trip to one of peers, and the slowest write among them and this node.
func (l *Latencies) Slowest(peers ...topology.NodeID) rto.Latency {
	slowest := rto.Latency{Write: l.OwnWrite()}
	for _, peer := range peers {
		slowest.RoundTrip = max(slowest.RoundTrip, l.roundTrip(peer))
		slowest.Write = max(slowest.Write, l.reportedWrite(peer))
	}
	return slowest
}

// reportedWrite returns 0 unless the peer has recently reported a slow disk.
func (l *Latencies) reportedWrite(peer topology.NodeID) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if r := l.slowDisks[peer]; time.Since(r.receivedAt) <= reportLifetime {
		return r.write
	}
	return 0
}
