package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"weir/consensus"
	"weir/gossip"
	"weir/node/api"
	"weir/node/internal/quiesce"
	"weir/node/names"
	"weir/node/peers"
	"weir/topology"
)

const (
	// quiesceGap is the time between two rounds of questions, and quiesceAnswerWait how long a node may take to answer.
	quiesceGap        = 100 * time.Millisecond
	quiesceAnswerWait = time.Second
	// quiesceWaitMax is how long a request may wait, as for a job.
	quiesceWaitMax = 10 * time.Minute
	// quiesceRules is the version of the log's rules of the first release that answers the question.
	quiesceRules = 4
)

// Quiesce returns when a "pipeline" or "pipeline/role" that Pause has paused has nothing in flight. It has buffering sinks store their
// records. It fails if the pause ends or the pipeline fails. If ctx ends first, the error wraps its cause and says what is left.
func (a *Admin) Quiesce(ctx context.Context, target string) error {
	left, err := a.awaitIdle(ctx, target)
	if left != "" {
		return fmt.Errorf("%s: %w", left, context.Cause(ctx))
	}
	return err
}

type quiesceRequest struct {
	Pipeline string       `path:"pipeline"`
	Role     string       `query:"role" doc:"only this role"`
	Wait     api.Duration `query:"wait" doc:"how long the answer may wait until nothing is in flight, such as 30s; at most 10m"`
}

func (a *Admin) postQuiesce(ctx context.Context, in *quiesceRequest) (*api.Answer[api.Quiescence], error) {
	ctx, cancel := context.WithTimeout(ctx, min(in.Wait.Duration, quiesceWaitMax))
	defer cancel()
	left, err := a.awaitIdle(ctx, of{in.Pipeline, in.Role}.name())
	return api.Reply(api.Quiescence{Idle: left == "", Reason: left}, err)
}

// awaitIdle returns what is in flight when ctx ends; "": nothing. It completes two rounds in any case, since fewer prove nothing.
func (a *Admin) awaitIdle(ctx context.Context, target string) (left string, err error) {
	var judge quiesce.Detector
	asking := context.WithoutCancel(ctx)
	for first := true; ; first = false {
		s := a.cfg.Consensus.State()
		q, err := quiesceQuestion(s, target)
		if err != nil {
			return "", err
		}
		others, err := a.otherWorkers()
		if err != nil {
			return "", err
		}
		answers, _ := peers.AskAll[quiesce.Answer](asking, a.cfg.Peers, others, "quiesce", q, quiesceAnswerWait+a.cfg.Slack())
		answers[a.cfg.Self.ID] = a.cfg.Runner.Quiesce(q)
		if left = judge.Observe(append(others, a.cfg.Self.ID), answers); left == "" {
			_, err = quiesceQuestion(a.cfg.Consensus.State(), target) // A failure empties the roles too.
			return "", err
		}
		if !first && ctx.Err() != nil {
			return left + pausedBelow(s, q), nil
		}
		time.Sleep(quiesceGap)
	}
}

// otherWorkers returns the other nodes that may have records. One that drains is alive, but no longer in the roster.
func (a *Admin) otherWorkers() ([]topology.NodeID, error) {
	ids := a.cfg.Peers.Roster()
	for _, m := range a.cfg.Gossip.Members() {
		switch {
		case m.State != gossip.StateAlive:
		case m.Rules < a.cfg.Consensus.State().Rules: // It is too old to join.
		case m.Rules < quiesceRules:
			return nil, api.NotYet.Errorf("the pause holds, but node %s is too old to tell what is in flight: upgrade all nodes first", m.ID)
		case !slices.Contains(ids, m.ID):
			ids = append(ids, m.ID)
		}
	}
	return slices.DeleteFunc(ids, func(id topology.NodeID) bool { return id == a.cfg.Self.ID }), nil
}

func (a *Admin) answerQuiesce(_ context.Context, q quiesce.Question) (quiesce.Answer, error) {
	return a.cfg.Runner.Quiesce(q), nil
}

// quiesceQuestion returns what to ask the nodes, or why waiting is of no use.
func quiesceQuestion(s *consensus.State, target string) (quiesce.Question, error) {
	name, role, _ := strings.Cut(target, "/")
	p, _ := s.Pipeline(name)
	r, _ := p.Role(role)
	err := names.Check(s, target)
	switch {
	case err != nil:
	case p.Failed != nil:
		err = api.Conflict.Errorf("pipeline %s has failed, and cannot finish its records: weir status says why", name)
	case role == "" && !p.Paused, role != "" && !p.Pauses(r):
		err = api.Conflict.Errorf("%s is not paused, or was resumed meanwhile: weir pause it", target)
	}
	return quiesce.Question{Pipeline: name, Role: role, PausedAt: p.PausedAt}, err
}

// pausedBelow names a paused step or sink, at which the records may wait for ever; "": there is none.
func pausedBelow(s *consensus.State, q quiesce.Question) string {
	p, _ := s.Pipeline(q.Pipeline)
	for _, r := range p.Roles {
		if r.Name != q.Role && r.Kind != topology.KindTap && p.Pauses(r) {
			return fmt.Sprintf("; %s/%s is paused too, and takes none", p.Name, r.Name)
		}
	}
	return ""
}
