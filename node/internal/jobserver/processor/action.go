package processor

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"time"

	"weir/consensus/state"
	"weir/internal/base/jsonl"
	"weir/node/api"
	"weir/node/internal/peers"
	"weir/topology"
)

// forwardResultTimeout bounds the RPC that forwards the result of a processor, an external HTTP worker, to the node that
// called the processor.
const forwardResultTimeout = 5 * time.Second

// action is the body of POST /action. An action passes a JSON document through a list of processors. It runs as one weir
// job, in a pipeline that has one role for each processor.
//
// This API has its own terms: a step is the work of one processor on an action, and the fields Jobs and Job hold the
// names of processors, not weir jobs. The names of the types action, Outcome and step are part of the OpenAPI document.
type action struct {
	ID       string          `json:"action_id,omitempty" doc:"requests with the same id create only one action; default: a random id"`
	Jobs     []string        `json:"jobs" doc:"the names of processors, in their order"`
	Data     json.RawMessage `json:"data"`
	Timeout  float64         `json:"timeout,omitempty" doc:"in seconds; default: 300"`
	Partial  bool            `json:"allow_partial,omitempty" doc:"if a step fails or hangs, the result is that of the step before"`
	Response string          `json:"response_url,omitempty" doc:"the outcome is posted to this URL"`
}

type actionRequest struct {
	Wait bool `query:"wait" doc:"respond when the action has finished"`
	Body action
}

// actionResponse is the response to POST /action. Its status is 202 if the client did not wait for the action to end.
type actionResponse struct {
	Status   int
	Location string `header:"Location" doc:"where the action is shown, as a job"`
	Body     Outcome
}

// Outcome is the status and the result of an action.
type Outcome struct {
	ID     string          `json:"action_id"`
	State  string          `json:"state"` // the state of its job
	Result json.RawMessage `json:"result,omitempty"`
	Error  string          `json:"error,omitempty"`
	Steps  []step          `json:"steps,omitempty"` // the completed steps
}

// step reports how long one processor took. Job is the processor's name.
type step struct {
	Job    string `json:"job"`
	TookMS int64  `json:"took_ms"`
}

// submitAction handles POST /action. It creates the pipeline for the list of processors if necessary, and submits the
// action as a job. With ?wait=1, it responds only when the action has ended.
func (ps *Processors) submitAction(ctx context.Context, r *actionRequest) (*actionResponse, error) {
	act, s := r.Body, ps.cfg.Log.State() // ps.cfg.Log is the Raft log, not a logger.
	if err := act.validate(s.Processors); err != nil {
		return nil, err
	}
	isRandomID := act.ID == ""
	act.ID = cmp.Or(act.ID, api.NewJobID())
	p := buildPipeline(act.Jobs, act.Partial)
	submit := api.Submit{
		Pipeline: p.Name, ID: act.ID, Doc: act.Data, Timeout: time.Duration(act.Timeout * float64(time.Second)), Callback: act.Response,
		RandomID: isRandomID,
	}
	if err := submit.Check(); err != nil { // validate before creating the pipeline
		return nil, err
	}
	exists := func(s *state.State) bool { _, ok := s.Pipeline(p.Name); return ok }
	if !exists(s) {
		// Propose waits until exists is true of this node's State.
		if err := cmp.Or(ps.proposer.Propose(ctx, state.Create(p), exists), context.Cause(ctx)); err != nil {
			return nil, err
		}
	}
	// The state keeps only a bounded history of finished jobs, so this job's outcome could be dropped before it is read below.
	// Await, which does not block, makes this node retain the outcome until the returned function is called. It must be
	// called before the job is submitted, since the job may finish and leave the history immediately.
	defer ps.cfg.Log.Await(p.Name, act.ID)()
	job, err := ps.cfg.Jobs.Submit(ctx, submit)
	if err != nil {
		return nil, err
	}
	location := api.Path("/v1/jobs/%s?pipeline=%s", job.ID, p.Name)
	if !r.Wait {
		return &actionResponse{http.StatusAccepted, location, Outcome{ID: job.ID, State: job.State}}, nil
	}
	if !job.Gone { // Gone means that a job with this ID has already finished and left the history, so there is nothing to wait for
		_, err = ps.cfg.Jobs.Wait(ctx, p.Name+"/"+job.ID)
	}
	if err != nil {
		return nil, err
	}
	current, _ := ps.cfg.Log.State().Pipeline(p.Name)
	// Awaited returns the outcome that Await has retained, in case the job has already left the history.
	ended := cmp.Or(current.Jobs.Find(job.ID), ps.cfg.Log.Awaited(p.Name, job.ID))
	if ended == nil {
		// The 1 is the exit code for a command-line client.
		return nil, api.Errorf(http.StatusGone, 1, "action %s has ended, and later ones have pushed its outcome out of the history", job.ID)
	}
	return &actionResponse{http.StatusOK, location, OutcomeOf(p, ended)}, nil
}

// validate returns an error if the action names an unregistered processor, or exceeds a limit.
func (a action) validate(registered []state.Processor) error {
	if len(a.Jobs) == 0 || len(a.Jobs) > maxProcessorsPerAction {
		return api.Invalid.Errorf("jobs: name 1 to %d processors", maxProcessorsPerAction)
	}
	for _, name := range a.Jobs {
		if !slices.ContainsFunc(registered, func(p state.Processor) bool { return p.Name == name }) {
			return api.NotFound.Errorf("jobs: no processor %.64q has registered", name)
		}
	}
	if a.Timeout < 0 || a.Timeout > maxTimeout.Seconds() {
		return api.Invalid.Errorf("timeout: it is a number of seconds, at most %.0f", maxTimeout.Seconds())
	}
	return nil
}

// OutcomeOf converts a job of a processor pipeline into an Outcome. The result is that of the last completed step.
func OutcomeOf(p topology.Pipeline, j *state.Job) Outcome {
	out := Outcome{ID: j.ID, State: string(j.State)}
	if f := j.Failure; f != nil {
		out.Error = f.Role + ": " + f.Reason
	}
	for _, e := range p.Graph.Edges { // the edges are in the order of the steps, so a later step's result replaces an earlier one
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

// forwardCompletion handles POST /complete. A processor may respond to a call with status 202, and deliver the result
// later through this request. Its body, of type item, holds the result and the token that identifies the call. Any node
// can receive the request, and forwards it to the node that made the call. It has no effect if that call is no longer
// waiting. api.Answer wraps the body of the HTTP response, which is an empty object here.
func (ps *Processors) forwardCompletion(ctx context.Context, r *struct{ Body item }) (*api.Answer[struct{}], error) {
	token := r.Body.Token // has the form NODE.RANDOM, where NODE is the node that made the call
	node := topology.NodeID(token[:max(strings.LastIndex(token, "."), 0)])
	if _, inRoster := ps.cfg.Log.State().Node(node); !inRoster {
		return api.Reply(struct{}{}, nil)
	}
	ctx, cancel := context.WithTimeout(ctx, forwardResultTimeout)
	defer cancel()
	// AskOne is an RPC to that node, which deliverCompletion serves.
	out, err := peers.AskOne[struct{}](ctx, ps.cfg.Peers, node, "processor/complete", r.Body)
	if err != nil {
		return nil, api.Unavailable.Errorf("node %s does not respond: try again", node)
	}
	return api.Reply(out, nil)
}

// deliverCompletion passes a forwarded result to the call with the same token, if that call is still waiting.
func (ps *Processors) deliverCompletion(_ context.Context, completion item) (struct{}, error) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if c := ps.calls[completion.Token]; c != nil {
		select {
		case c.completion <- completion.Data:
		default: // duplicate completion
		}
	}
	return struct{}{}, nil
}
