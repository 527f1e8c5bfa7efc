package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"weir/consensus"
	"weir/gossip"
	"weir/node/api"
	"weir/node/names"
	"weir/node/peers"
	"weir/node/report"
	"weir/node/runner"
	"weir/topology"
)

// Drain makes a node finish its work and leave. It returns when the node has begun.
func (a *Admin) Drain(ctx context.Context, ask api.Drain) (d api.Drained, _ error) {
	s := a.cfg.Consensus.State()
	id := a.nodeID(ask.Node)
	d.Node = string(id)
	peer, known := s.Node(id)
	if !known && id != a.cfg.Self.ID {
		return d, names.NoNode(s, d.Node)
	}
	if !ask.Force && !a.cfg.Consensus.Quorum() {
		if err := a.checkLeave(ctx, s, id); err != nil {
			return d, err
		}
	}
	d.Notes = append(onlyHere(s, peer), a.lettersStay(s, peer)...)
	if d.Self = id == a.cfg.Self.ID; d.Self {
		a.leave()
		return d, nil
	}
	if err := a.askToDrain(ctx, id); err != nil {
		return d, api.NoAnswer.Errorf("node %s does not answer: %v", id, err)
	}
	return d, nil
}

// leave makes this node begin to drain. If no node can take its dead letters, the client is warned instead of counting on that.
func (a *Admin) leave() {
	if a.hasHeir(a.cfg.Consensus.State(), a.cfg.Self) {
		a.cfg.Letters.ExpectHeir()
	}
	a.cfg.Leave()
}

// nodeID is the node of that name. "" and "-" are this one.
func (a *Admin) nodeID(name string) topology.NodeID {
	if name == "" || name == "-" {
		return a.cfg.Self.ID
	}
	return topology.NodeID(name)
}

// checkLeave refuses the leave of a node whose roles or vote are needed. It is called without a quorum: then nobody can give them to
// another node.
func (a *Admin) checkLeave(ctx context.Context, s *consensus.State, id topology.NodeID) error {
	v := a.monitor.survey(ctx, s)
	voters, answered := v.Voters(s), v.Answered
	before := make(map[string][]string)
	for _, p := range s.Pipelines {
		before[p.Name] = report.Deserted(s, p.Whole(), answered)
	}
	delete(answered, id)
	var stops []string
	for _, p := range s.Pipelines {
		for _, role := range report.Deserted(s, p.Whole(), answered) {
			if !slices.Contains(before[p.Name], role) {
				stops = append(stops, fmt.Sprintf("role %s of pipeline %s stops", role, p.Name))
			}
		}
	}
	if slices.Contains(voters, string(id)) {
		stops = append(stops, fmt.Sprintf("%d of %d voters are left", len(voters)-1, len(s.Voters)))
	}
	if len(stops) == 0 {
		return nil
	}
	return api.NotYet.Errorf("NO QUORUM (%d/%d voters): without node %s %s; start the missing voters first, or add --force",
		len(voters), len(s.Voters), id, strings.Join(stops, ", "))
}

// hasHeir reports whether another node can take the dead letters of n.
func (a *Admin) hasHeir(s *consensus.State, n topology.Node) bool {
	return slices.ContainsFunc(a.cfg.Gossip.Members(), func(m gossip.Member) bool {
		heir, admitted := s.Node(m.ID)
		keeps := admitted && heir.Disk && !slices.Contains(heir.Tags, topology.TagCaller) && (n.Ephemeral() || !heir.Ephemeral())
		return keeps && m.ID != n.ID && m.State == gossip.StateAlive && m.Rules >= consensus.NewestRules()
	})
}

// lettersStay warns if a node has dead letters, and no other can take them.
func (a *Admin) lettersStay(s *consensus.State, n topology.Node) []string {
	if !a.cfg.Letters.Keeps(n.ID) || a.hasHeir(s, n) {
		return nil
	}
	return []string{fmt.Sprintf("no other lasting node of this release has a data directory: the dead letters of node %s stay in its own", n.ID)}
}

// onlyHere warns of the roles that no other node serves.
func onlyHere(s *consensus.State, n topology.Node) (notes []string) {
	for _, p := range s.Pipelines {
		for _, r := range p.Roles {
			switch {
			case runner.Served(s, p.Whole(), r.Name, n.ID) || !p.ServedBy(n, r.Name):
			case r.Kind == topology.KindTap:
				notes = append(notes, fmt.Sprintf("no other node serves role %s of pipeline %s: nothing is read until one does", r.Name, p.Name))
			default:
				notes = append(notes, fmt.Sprintf("no other node serves role %s of pipeline %s: its records wait until one does", r.Name, p.Name))
			}
		}
	}
	return notes
}

// askToDrain makes a peer begin to drain.
func (a *Admin) askToDrain(ctx context.Context, peer topology.NodeID) error {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	r, err := peers.AskOne[report.Node](ctx, a.cfg.Peers, peer, "drain", struct{}{})
	if err == nil && (r.ID != peer || !r.Draining) {
		err = errors.New("it does not drain")
	}
	return err
}

// answerDrain begins to drain, and answers with this node's report.
func (a *Admin) answerDrain(_ context.Context, _ json.RawMessage, tell func(any) error) error {
	a.cfg.Log.Info("told to drain by a peer")
	a.leave()
	return tell(a.monitor.report())
}

// answerEnd tells each second that this node still runs. The stream ends with the node's network, which the node closes last.
func (a *Admin) answerEnd(ctx context.Context, _ json.RawMessage, tell func(any) error) error {
	var news api.Ending
	stranded := a.cfg.Letters.Stranded()
	for {
		if err := tell(news); err != nil {
			return err
		}
		select {
		case <-stranded:
			stranded = nil
			news.Failure = fmt.Sprintf("node %s could not hand over all its dead letters: keep its data directory, start it, and drain it again",
				a.cfg.Self.ID)
		case <-time.After(peers.FollowEvery):
		case <-ctx.Done():
			return nil
		}
	}
}

// nodeName names a node.
type nodeName struct {
	Node string `path:"node" doc:"- is the node that is asked"`
}

// awaitEnd tells that a node still runs, until the node or the connection to it has ended.
func (a *Admin) awaitEnd(ctx context.Context, in *nodeName, tell func(...api.Ending) error) error {
	id := a.nodeID(in.Node)
	s := a.cfg.Consensus.State()
	if _, known := s.Node(id); !known && id != a.cfg.Self.ID {
		return names.NoNode(s, string(id))
	}
	err := a.cfg.Peers.Ask(ctx, id, "end", nil, func(b json.RawMessage) error {
		var news api.Ending
		if err := json.Unmarshal(b, &news); err != nil {
			return err
		}
		return tell(news)
	})
	if refused, ok := errors.AsType[*api.Error](err); ok { // the node runs an older version
		return refused
	}
	return ctx.Err()
}
