package processor

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"time"

	"weir/consensus"
	"weir/internal/base/jsonl"
	"weir/node/api"
	"weir/node/peers"
	"weir/topology"
)

// completeWait is how long the node that called a processor may take to hear that the work is complete.
const completeWait = 5 * time.Second

// action is what POST /action takes.
type action struct {
	ID       string          `json:"action_id,omitempty" doc:"what comes twice with one id is one action; default: a random id"`
	Jobs     []string        `json:"jobs" doc:"the names of processors, in their order"`
	Data     json.RawMessage `json:"data"`
	Timeout  float64         `json:"timeout,omitempty" doc:"in seconds; default: 300"`
	Partial  bool            `json:"allow_partial,omitempty" doc:"if a step fails or hangs, the result is that of the step before"`
	Response string          `json:"response_url,omitempty" doc:"the outcome is posted to this URL"`
}

type actionRequest struct {
	Wait bool `query:"wait" doc:"answer when the action has ended"`
	Body action
}

// actionAnswer has status 202 where the action has not ended.
type actionAnswer struct {
	Status   int
	Location string `header:"Location" doc:"where the action is shown, as a job"`
	Body     Outcome
}

// Outcome is what became of an action.
type Outcome struct {
	ID     string          `json:"action_id"`
	State  string          `json:"state"` // as that of a job
	Result json.RawMessage `json:"result,omitempty"`
	Error  string          `json:"error,omitempty"`
	Steps  []step          `json:"steps,omitempty"` // that are done
}

type step struct {
	Job    string `json:"job"`
	TookMS int64  `json:"took_ms"`
}

// act submits an action. With ?wait=1 it answers when the action has ended.
func (ps *Processors) act(ctx context.Context, r *actionRequest) (*actionAnswer, error) {
	in, s := r.Body, ps.cfg.Log.State()
	if err := in.check(s.Processors); err != nil {
		return nil, err
	}
	random := in.ID == ""
	in.ID = cmp.Or(in.ID, api.NewJobID())
	p := chain(in.Jobs, in.Partial)
	submit := api.Submit{
		Pipeline: p.Name, ID: in.ID, Doc: in.Data, Timeout: time.Duration(in.Timeout * float64(time.Second)), Callback: in.Response,
		RandomID: random,
	}
	if err := submit.Check(); err != nil { // before the pipeline is made
		return nil, err
	}
	has := func(s *consensus.State) bool { _, has := s.Pipeline(p.Name); return has }
	if !has(s) {
		if err := cmp.Or(ps.proposer.Propose(ctx, consensus.Create(p), has), context.Cause(ctx)); err != nil {
			return nil, err
		}
	}
	defer ps.cfg.Log.Await(p.Name, in.ID)()
	job, err := ps.cfg.Jobs.Submit(ctx, submit)
	if err != nil {
		return nil, err
	}
	at := api.Path("/v1/jobs/%s?pipeline=%s", job.ID, p.Name)
	if !r.Wait {
		return &actionAnswer{http.StatusAccepted, at, Outcome{ID: job.ID, State: job.State}}, nil
	}
	if !job.Gone {
		_, err = ps.cfg.Jobs.Wait(ctx, p.Name+"/"+job.ID)
	}
	if err != nil {
		return nil, err
	}
	now, _ := ps.cfg.Log.State().Pipeline(p.Name)
	ended := cmp.Or(now.Jobs.Find(job.ID), ps.cfg.Log.Awaited(p.Name, job.ID))
	if ended == nil {
		return nil, api.Errorf(http.StatusGone, 1, "action %s has ended, and later ones have pushed its outcome out of the history", job.ID)
	}
	return &actionAnswer{http.StatusOK, at, OutcomeOf(p, ended)}, nil
}

// check returns an error for what no processors can do.
func (in action) check(known []consensus.Processor) error {
	if len(in.Jobs) == 0 || len(in.Jobs) > stepsMax {
		return api.Invalid.Errorf("jobs: name 1 to %d processors", stepsMax)
	}
	for _, name := range in.Jobs {
		if !slices.ContainsFunc(known, func(p consensus.Processor) bool { return p.Name == name }) {
			return api.NotFound.Errorf("jobs: no processor %.64q has registered", name)
		}
	}
	if in.Timeout < 0 || in.Timeout > timeoutMax.Seconds() {
		return api.Invalid.Errorf("timeout: it is a number of seconds, at most %.0f", timeoutMax.Seconds())
	}
	return nil
}

// OutcomeOf returns what became of a job of a chain. The result is that of the last step that is done.
func OutcomeOf(p topology.Pipeline, j *consensus.Job) Outcome {
	out := Outcome{ID: j.ID, State: string(j.State)}
	if f := j.Failure; f != nil {
		out.Error = f.Role + ": " + f.Reason
	}
	for _, e := range p.Graph.Edges { // in the order of the steps
		for _, r := range j.Results {
			if r.Role == e.From {
				out.Result = jsonl.FixUnicode(r.Body)
			}
		}
	}
	for _, s := range j.Steps {
		if r, _ := p.Role(s.Role); r.Processor != "" {
			out.Steps = append(out.Steps, step{r.Processor, s.TookMS})
		}
	}
	return out
}

// complete hands what a processor has made to the node that called it. Nothing happens if nobody waits for it any more.
func (ps *Processors) complete(ctx context.Context, r *struct{ Body item }) (*api.Answer[struct{}], error) {
	token := r.Body.Token // process makes it of its node, a dot and a random text
	node := topology.NodeID(token[:max(strings.LastIndex(token, "."), 0)])
	if _, there := ps.cfg.Log.State().Node(node); !there {
		return api.Reply(struct{}{}, nil)
	}
	ctx, cancel := context.WithTimeout(ctx, completeWait)
	defer cancel()
	out, err := peers.AskOne[struct{}](ctx, ps.cfg.Peers, node, "processor/complete", r.Body)
	if err != nil {
		return nil, api.Unavailable.Errorf("node %s does not answer: try again", node)
	}
	return api.Reply(out, nil)
}

// completed ends the call of an item, if this node waits for it.
func (ps *Processors) completed(_ context.Context, it item) (struct{}, error) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if c := ps.calls[it.Token]; c != nil {
		select {
		case c.data <- it.Data:
		default: // it has come before
		}
	}
	return struct{}{}, nil
}
