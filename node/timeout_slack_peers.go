package node

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"weir/internal/base/wait"
	"weir/node/internal/peers"
	"weir/topology"
)

// From outside, a stalled node looks like a dead one. Treating it as dead makes an overload worse, because its records
// are redelivered. Only the node itself can tell its stalls from packet loss, so it reports them:
//
//  1. While its slack is positive (see timeoutSlack), a node sends it to the peers of its links and to the voters.
//  2. These add it to their timeouts for that node alone: for heartbeats, silent links, elections and eviction.
//  3. A report expires unless it is renewed.
//
// A healthy cluster sends no reports, and keeps its short timeouts.

const (
	// slackReportCall is the name of the peer call that carries a slackReport.
	slackReportCall = "slack"
	// slackReportInterval is how often a report is renewed.
	slackReportInterval = 3 * time.Second
	// slackReportLifetime is how long a report is valid. It covers the interval and the longest extended timeout.
	slackReportLifetime = 10 * time.Second
	// slackReportStep is the growth of the slack that is reported immediately.
	slackReportStep = 200 * time.Millisecond
)

// slackReport asks a peer to wait longer for the responses of an overloaded node.
type slackReport struct {
	Node  topology.NodeID `json:"node"`
	Slack time.Duration   `json:"slack"`
}

// peerSlackTable holds the slack that peers have reported. It is safe for concurrent use.
type peerSlackTable struct {
	mu      sync.Mutex
	entries map[topology.NodeID]peerSlackEntry
}

type peerSlackEntry struct {
	slack     time.Duration
	expiresAt time.Time
}

// handleReport serves slackReportCall.
func (t *peerSlackTable) handleReport(_ context.Context, r slackReport) (struct{}, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.entries == nil {
		t.entries = make(map[topology.NodeID]peerSlackEntry)
	}
	now := time.Now()
	maps.DeleteFunc(t.entries, func(_ topology.NodeID, e peerSlackEntry) bool { return now.After(e.expiresAt) })
	t.entries[r.Node] = peerSlackEntry{min(max(r.Slack, 0), maxSlack), now.Add(slackReportLifetime)}
	return struct{}{}, nil
}

// lookup returns the slack that a peer has asked for, or 0 if it is not overloaded.
func (t *peerSlackTable) lookup(id topology.NodeID) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e := t.entries[id]; time.Now().Before(e.expiresAt) {
		return e.slack
	}
	return 0
}

// reportSlack sends this node's slack to its peers while it is overloaded, until ctx is done.
func (n *Node) reportSlack(ctx context.Context) error {
	var calls sync.WaitGroup
	defer calls.Wait()
	var reported time.Duration
	var reportedAt time.Time
	for wait.For(ctx, n.slack.overloaded) == nil {
		slack := n.slack.extraWait().Round(time.Millisecond)
		if slack < reported+slackReportStep && time.Since(reportedAt) < slackReportInterval {
			continue
		}
		if time.Since(reportedAt) > slackReportLifetime {
			n.log.Info("this node is short of CPU time, so its timeouts are extended", "by", slack)
		}
		reported, reportedAt = slack, time.Now()
		// Paths has an entry for each peer with a data connection. A leader also reports to itself, so that its lease stays
		// extended for as long as the timeouts of its followers.
		targets := slices.AppendSeq(slices.Clone(n.consensus.State().Voters), maps.Keys(n.mux.Paths()))
		slices.Sort(targets)
		targets = slices.Compact(targets)
		calls.Go(func() { // in the background, so that a dead peer does not delay the next report
			peers.AskAll[struct{}](ctx, n.peers, targets, slackReportCall, slackReport{n.self.ID, slack}, slackReportLifetime)
		})
	}
	return nil
}
