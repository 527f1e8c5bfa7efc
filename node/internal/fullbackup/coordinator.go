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

	"weir/consensus/state"
	"weir/internal/backupfile"
	"weir/internal/base/wait"
	"weir/internal/roleconfig"
	"weir/node/api"
	"weir/node/internal/proposal"
	"weir/node/internal/quiesce"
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
	part                 // the current one
	saved   *state.State // what belongs to the current part, and in the end the entire backup
	takenAt time.Time
	nodes   []topology.NodeID
	conns   []net.Conn // parallel to nodes
}

// backUp writes a full backup to w. Nothing is written unless all snapshots succeed. timeout limits the pause of each
// pipeline, and the time for further attempts.
func (s *Service) backUp(ctx context.Context, timeout time.Duration, w io.Writer) error {
	if s.cfg.Consensus.State().LogID == 0 {
		return api.Conflict.Errorf(proposal.NoClusterMessage)
	}
	for deadline := time.Now().Add(timeout); ; {
		a := &attempt{Service: s, takenAt: time.Now()}
		attemptCtx, closeStreams := context.WithCancel(ctx)
		err := a.takeSnapshots(attemptCtx, time.Until(deadline))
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

// takeSnapshots saves all parts. Another attempt may help unless the error is an *api.Error.
func (a *attempt) takeSnapshots(ctx context.Context, maxPause time.Duration) error {
	var pipelines []state.Pipeline
	for isLast := false; !isLast; isLast = a.held == "" {
		if err := a.snapshotNextPart(ctx, namesOf(pipelines), time.Now().Add(maxPause)); err != nil {
			return err
		}
		pipelines = append(pipelines, a.saved.Pipelines...)
	}
	slices.SortFunc(pipelines, func(p, q state.Pipeline) int { return cmp.Compare(p.Name, q.Name) })
	a.saved.Pipelines = pipelines
	return nil
}

// snapshotNextPart holds the part's taps for as long as it runs. earlier lists the pipelines that are already saved.
func (a *attempt) snapshotNextPart(ctx context.Context, earlier []string, deadline time.Time) error {
	before, err := a.leaderState(ctx)
	if err != nil {
		return err
	}
	a.part = nextPart(before, earlier)
	a.saved = a.selectFrom(before)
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
	a.saved = a.selectFrom(settled)
	// The dead letters are listed last, so that they include those of all input that the state or the files count as done.
	_, err = a.callAll(func(topology.NodeID) request {
		return request{Op: opCopyFiles, Pipelines: namesOf(a.saved.Pipelines)}
	})
	if err != nil {
		return err
	}
	_, err = a.callAll(func(id topology.NodeID) request {
		return request{Op: opSnapshot, Shards: shardsOwnedBy(a.saved, id), Letters: letterSelection{a.held, a.earlier}}
	})
	if err == nil {
		err = checkJobsEnded(a.saved)
	}
	if err != nil {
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
	if a.held != "" {
		a.cfg.Log.Info("the snapshots for a full backup are taken", "pipeline", a.held, "paused", time.Since(heldAt).Round(time.Millisecond))
	}
	return nil
}

func namesOf(pipelines []state.Pipeline) (names []string) {
	for _, p := range pipelines {
		names = append(names, p.Name)
	}
	return names
}

func (a *attempt) leaderState(ctx context.Context) (*state.State, error) {
	s, stale := a.cfg.Consensus.LeaderState(ctx)
	if stale {
		return nil, errors.New("the cluster has no leader")
	}
	return s, checkSavable(s)
}

// connect opens a stream to each node that may have records, including draining nodes, which have left the roster. The
// streams close when ctx is done.
func (a *attempt) connect(ctx context.Context, s *state.State) error {
	add := func(id topology.NodeID, tags []string) { // The node of a command has only that command's pipeline.
		if !slices.Contains(a.nodes, id) && !slices.Contains(tags, topology.TagCaller) {
			a.nodes = append(a.nodes, id)
		}
	}
	for _, n := range s.Roster {
		add(n.ID, n.Tags)
	}
	for _, m := range a.liveMembers() {
		add(m.ID, m.Tags)
	}
	for _, id := range a.cfg.Letters.Absent("") {
		if a.cfg.Letters.Keeps(id) && !slices.Contains(a.nodes, id) {
			return api.NotYet.Errorf("node %s has dead letters, and is down: start it, or give them up with weir cluster evict", id)
		}
	}
	for _, id := range a.nodes[len(a.conns):] {
		conn, err := a.cfg.Dial(ctx, id)
		if err != nil {
			return fmt.Errorf("%s does not respond", a.describeNode(id))
		}
		context.AfterFunc(ctx, func() { conn.Close() })
		a.conns = append(a.conns, conn)
	}
	// An empty request finds an unresponsive node before any tap is held.
	_, err := a.callAll(func(topology.NodeID) request { return request{Op: opSettle} })
	return err
}

// settle holds the sources of a pipeline with shards, from the taps downstream, and waits until no record is in flight.
// Other pipelines only commit their checkpoints: they have no state that could be ahead of those.
func (a *attempt) settle(ctx context.Context, deadline time.Time) error {
	req := request{Op: opSettle, Pipelines: namesOf(a.saved.Pipelines)}
	if a.held == "" {
		_, err := a.callAll(func(topology.NodeID) request { return req })
		return err
	}
	var detector quiesce.Detector
	held := make(map[roleconfig.Key]bool)
	req.Hold = nextHolds(a.saved.Pipelines, held, nil)
	for {
		responses, err := a.callAll(func(topology.NodeID) request { return req })
		if err != nil {
			return err
		}
		for _, key := range req.Hold {
			held[key] = true
		}
		byNode, byRole := make(map[topology.NodeID]quiesce.InFlightResponse), make(map[string]int)
		var busy []topology.Edge
		for i, resp := range responses {
			busy = append(busy, resp.InFlight.BusyEdges...)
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
			return errors.New(inFlight + waitingRolesHint(a.saved.Pipelines[0], busy))
		}
	}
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

// call sends a request to participant i. For an export, it passes each section to visit.
func (a *attempt) call(i int, req request, visit func(backupfile.Section, io.Reader) error) (response, error) {
	resp, err := roundTrip(a.conns[i], req, visit)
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
	copySection := func(s backupfile.Section, content io.Reader) error {
		return backupfile.WriteSection(w, s, copyFrom(content))
	}
	for _, op := range []operation{opExportLetters, opExportShards} {
		for i := range a.nodes {
			if _, err := a.call(i, request{Op: op}, copySection); err != nil {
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
