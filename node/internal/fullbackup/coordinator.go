package fullbackup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"weir/consensus"
	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/internal/cluster/backupfile"
	"weir/internal/cluster/proposal"
	"weir/node/api"
	"weir/node/internal/quiesce"
	"weir/node/runner"
	"weir/topology"
)

const (
	// settlePollInterval is the pause between two rounds of polling the participants.
	settlePollInterval = 20 * time.Millisecond
	// retryDelay is how long the taps run between two attempts to take consistent snapshots.
	retryDelay = time.Second
)

// attempt is one try to take the snapshots of a backup. Its streams stay open until they are exported.
type attempt struct {
	*Service
	saved   *consensus.State
	takenAt time.Time
	nodes   []topology.NodeID
	conns   []net.Conn // parallel to nodes
}

// backUp writes a full backup to w. Nothing is written unless the snapshots succeed within timeout.
func (s *Service) backUp(ctx context.Context, timeout time.Duration, w io.Writer) error {
	if s.cfg.Consensus.State().LogID == 0 {
		return api.Conflict.Errorf(proposal.NoClusterMessage)
	}
	for deadline := time.Now().Add(timeout); ; {
		a := &attempt{Service: s}
		attemptCtx, closeStreams := context.WithCancel(ctx)
		err := a.takeSnapshots(attemptCtx, deadline)
		if err == nil {
			defer closeStreams()
			return backupfile.Write(w, func(w io.Writer) error { return a.writeSections(ctx, w) })
		}
		closeStreams()
		if _, isFinal := errors.AsType[*api.Error](err); isFinal {
			return err
		}
		if time.Until(deadline) < 2*retryDelay || wait.Sleep(ctx, retryDelay) != nil {
			return api.NotYet.Errorf("no backup was made within %v: %v: check weir status, or raise --timeout", timeout, err)
		}
	}
}

// takeSnapshots holds the taps for as long as it runs. Another attempt may help unless the error is an *api.Error.
func (a *attempt) takeSnapshots(ctx context.Context, deadline time.Time) error {
	before, err := a.leaderState(ctx)
	if err != nil {
		return err
	}
	if err := a.connect(ctx, before); err != nil {
		return err
	}
	heldAt := time.Now()
	if err := a.settle(ctx, deadline); err != nil {
		return err
	}
	settled, err := a.leaderState(ctx)
	if err != nil {
		return err
	}
	a.saved, a.takenAt = savedState(settled), time.Now()
	_, err = a.callAll(func(id topology.NodeID) request { return request{Op: opSnapshot, Shards: shardsOwnedBy(a.saved, id)} })
	if err = cmp.Or(err, checkJobsEnded(a.saved)); err != nil {
		return err
	}
	after, err := a.leaderState(ctx)
	if err != nil {
		return err
	}
	if after.Epoch != before.Epoch { // A new node or role was not held, and a shard's previous owner is outdated.
		return errors.New("the cluster's nodes, pipelines or shards keep changing")
	}
	// A response proves that the participant's holds have not expired in the meantime.
	if _, err := a.callAll(func(topology.NodeID) request { return request{Op: opRelease} }); err != nil {
		return err
	}
	a.cfg.Log.Info("the snapshots for a full backup are taken", "paused", time.Since(heldAt).Round(time.Millisecond))
	return nil
}

func (a *attempt) leaderState(ctx context.Context) (*consensus.State, error) {
	s, stale := a.cfg.Consensus.LeaderState(ctx)
	if stale {
		return nil, errors.New("the cluster has no leader")
	}
	return s, checkSavable(s)
}

// connect opens a stream to each node that may have records, including draining nodes, which have left the roster. The
// streams close when ctx is done.
func (a *attempt) connect(ctx context.Context, s *consensus.State) error {
	a.saved = savedState(s)
	for _, n := range s.Roster {
		a.nodes = append(a.nodes, n.ID)
	}
	for _, m := range a.liveMembers() {
		if m.Rules >= s.Rules && !slices.Contains(a.nodes, m.ID) { // A node with an older feature version cannot join.
			a.nodes = append(a.nodes, m.ID)
		}
	}
	for _, id := range a.cfg.Letters.Absent("") {
		if a.cfg.Letters.Keeps(id) && !slices.Contains(a.nodes, id) {
			return api.NotYet.Errorf("node %s has dead letters, and is down: start it, or give them up with weir cluster evict", id)
		}
	}
	for _, id := range a.nodes {
		conn, err := a.cfg.Dial(ctx, id)
		if err != nil {
			return fmt.Errorf("%s does not respond", a.describeNode(id))
		}
		context.AfterFunc(ctx, func() { conn.Close() })
		a.conns = append(a.conns, conn)
	}
	// An empty request finds an unresponsive node before any tap is held.
	if _, err := a.callAll(func(topology.NodeID) request { return request{Op: opSettle} }); err != nil {
		return fmt.Errorf("%w, or runs a release without full backups", err)
	}
	return nil
}

// settle holds all sources, from the taps downstream, and waits until no record is in flight.
func (a *attempt) settle(ctx context.Context, deadline time.Time) error {
	var detector quiesce.Detector
	held := make(map[runner.Key]bool)
	req := request{Op: opSettle, Hold: nextHolds(a.saved.Pipelines, held, nil)}
	for _, p := range a.saved.Pipelines {
		req.Pipelines = append(req.Pipelines, p.Name)
	}
	for {
		responses, err := a.callAll(func(topology.NodeID) request { return req })
		if err != nil {
			return err
		}
		for _, key := range req.Hold {
			held[key] = true
		}
		byNode, byRole := make(map[topology.NodeID]quiesce.InFlightResponse), make(map[string]int)
		for i, resp := range responses {
			byNode[a.nodes[i]] = resp.InFlight
			for label, n := range resp.InFlight.Records {
				byRole[label] += n
			}
		}
		inFlight := detector.Observe(a.nodes, byNode)
		req.Hold = nextHolds(a.saved.Pipelines, held, byRole)
		switch {
		case len(req.Hold) > 0:
		case inFlight == "":
			return nil
		case time.Now().After(deadline) || wait.Sleep(ctx, settlePollInterval) != nil:
			return errors.New(inFlight + pausedRoleHint(a.saved))
		}
	}
}

// pausedRoleHint names a paused role at which records would wait forever, or returns "".
func pausedRoleHint(s *consensus.State) string {
	for _, p := range s.Pipelines {
		for _, r := range p.Roles {
			if r.Kind != topology.KindTap && p.Pauses(r) {
				return fmt.Sprintf("; role %s/%s is paused", p.Name, r.Name)
			}
		}
	}
	return ""
}

// callAll sends a request to all participants concurrently, and returns their responses in the order of a.nodes.
func (a *attempt) callAll(requestFor func(topology.NodeID) request) ([]response, error) {
	responses := make([]response, len(a.nodes))
	var group errgroup.Group
	for i, id := range a.nodes {
		group.Go(func() (err error) { // bounded by holdTimeout
			responses[i], err = a.call(i, requestFor(id), nil)
			return err
		})
	}
	return responses, group.Wait()
}

// call sends a request to participant i. For an export, it copies the sections to w.
func (a *attempt) call(i int, req request, w io.Writer) (resp response, err error) {
	in := timeoutReader{a.conns[i], holdTimeout}
	_ = in.conn.SetWriteDeadline(time.Now().Add(holdTimeout)) // If the stream is closed, the write fails too.
	err = writeMessage(in.conn, req)
	if err == nil && w != nil {
		in.timeout = exportStallTimeout
		err = backupfile.ReadSections(in, func(s backupfile.Section, content io.Reader) error {
			return backupfile.WriteSection(w, s, copyFrom(content))
		})
	}
	if err == nil {
		err = readMessage(in, &resp)
	}
	switch {
	case err != nil:
		return resp, fmt.Errorf("%s does not respond (%w)", a.describeNode(a.nodes[i]), err)
	case resp.Error != "":
		return resp, fmt.Errorf("node %s: %s", a.nodes[i], resp.Error)
	}
	return resp, nil
}

// describeNode names a node, and a role whose state it has.
func (a *attempt) describeNode(id topology.NodeID) string {
	if shards := shardsOwnedBy(a.saved, id); len(shards) > 0 {
		return fmt.Sprintf("node %s, which has %s,", id, describeShard(shards[0].Pipeline, shards[0].Shard))
	}
	return "node " + string(id)
}

// writeSections writes the content of the backup. Dead letters come early, because a replay may delete them.
func (a *attempt) writeSections(ctx context.Context, w io.Writer) error {
	encoded, err := state.Encode(a.saved)
	if err != nil {
		return err
	}
	err = backupfile.WriteSection(w, backupfile.Section{Kind: backupfile.KindState}, func(w io.Writer) error {
		return api.Backup{Cluster: a.cfg.ClusterName(), TakenMS: a.takenAt.UnixMilli()}.Stream(w, encoded.Stream)
	})
	if err != nil {
		return err
	}
	for _, op := range []operation{opExportLetters, opExportShards} {
		for i := range a.nodes {
			if _, err := a.call(i, request{Op: op}, w); err != nil {
				return api.NotYet.Errorf("no backup was made: %v", err)
			}
		}
	}
	for _, p := range a.saved.Pipelines {
		if p.Bundle == "" {
			continue
		}
		err := backupfile.WriteSection(w, backupfile.Section{Kind: backupfile.KindBundle, Name: p.Bundle}, func(w io.Writer) error {
			return a.cfg.Bundles.Export(ctx, p.Bundle, w)
		})
		if err != nil {
			return api.NotYet.Errorf("no backup was made: pipeline %s: %v", p.Name, err)
		}
	}
	return nil
}
