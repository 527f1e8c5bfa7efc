// Package raftnode encloses hashicorp/raft. A [Voter] is one raft server, with its transport, its state machine and weir's
// corrections to the library. Package consensus owns the Voter: its HandleRaft passes incoming RPCs to [Voter.Serve], and its
// raftLoop calls [Voter.Maintain] several times a second. consensus/DESIGN.md has the safety arguments.
//
// # A failover
//
// A leads B and C, and dies.
//
//  1. Until then, B and C have acked A's heartbeats, even while they were waiting for their disks (heartbeat.go). Each ack
//     has renewed A's lease (lease.go).
//  2. The heartbeats stop. After the silence that Maintain has set (timeouts.go), B and C forget A and become candidates.
//  3. B requests pre-votes, which change nothing on disk (votes.go). C grants one if it has no leader either, and its log
//     is not newer. If two equal requests cross, the lower ID wins (raftTransport.winsPreVoteTie).
//  4. B stores a new term and its own vote, and requests votes. C stores the term and its vote before it responds
//     (serve.go, storage.go). If B's election timeout expires first, B returns to step 3 and doubles it. The timeout also
//     follows the round trips and the write times that these messages reveal (latencies.go).
//  5. B has a majority, and [Voter.LeadershipChanged] wakes its owner, which calls [Voter.ProposeLeaderEntry] (election.go).
//  6. That entry commits once C has stored it too. Both apply it (fsm.go), and Config.Publish receives a State that names B
//     as the leader. Only now does B's node act as the leader, and append commands with [Voter.Apply] (log.go).
//  7. If A returns, B sends it the missing entries (unreachable.go) or a snapshot (snapshots.go). If B has replaced it by then
//     (membership.go, probation.go), [Voter.CheckMembership] tells A's owner to delete the log and the vote (discard.go).
//
// A leader that is alive but unhealthy (leader_health.go) sends a follower directly to step 4, with [Voter.RequestCampaign].
//
// The JSON tags and the text of errUnknownServer in messages.go are wire format, shared with all earlier releases.
package raftnode
