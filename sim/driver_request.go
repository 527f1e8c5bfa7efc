package sim

import (
	"context"
	"path"
	"slices"
	"time"

	"weir/node"
	"weir/sim/check"
	"weir/sim/draw"
)

// requestPollInterval is how often the driver, which executes a scenario's steps, checks for the response to an API
// call, and retries a failed call.
const requestPollInterval = 100 * time.Millisecond

// adminCommand is an API call that a scenario step makes on behalf of an operator, such as a pause or a graph change.
type adminCommand struct {
	call      func(*node.Node) error
	target    *member // the simulated node to call; nil selects any running one
	onSuccess func()  // called by the driver after the call has succeeded; may be nil
}

// pendingRequest tracks the commands about one subject, such as the pause state of one role.
//
// A command can fail at any time during a simulation, because its node dies or the cluster has no leader. The driver
// therefore retries it on random running nodes, as an operator would, until one call succeeds or the run is finished.
// At most one call per subject is in flight, and a newer command supersedes an older one.
type pendingRequest struct {
	subject      string
	latest, sent *adminCommand // the newest command, and the one used for the last call
	calls        uint64        // number of calls so far
	response     chan error    // receives the result of the last call; nil if no call is in flight
}

// submitCommand starts to execute c in the background. It supersedes any pending command with the same subject.
func (d *scenarioDriver) submitCommand(subject string, c adminCommand) {
	if r := d.requests[subject]; r != nil { // an earlier command has not succeeded yet
		r.latest = &c
		return
	}
	d.requests[subject] = &pendingRequest{subject: subject, latest: &c}
	d.pollRequest(d.requests[subject])
}

// pollRequest collects the response to the last call, and makes a new call if necessary. It queues itself again until
// the latest command has succeeded.
func (d *scenarioDriver) pollRequest(r *pendingRequest) {
	if d.finished {
		return
	}
	select {
	case err := <-r.response:
		r.response = nil
		if err == nil && r.sent == r.latest {
			delete(d.requests, r.subject)
			if r.sent.onSuccess != nil {
				r.sent.onSuccess()
			}
			return
		}
	default:
	}
	up := slices.DeleteFunc(d.cluster.runningMembers(), func(m *member) bool { return r.latest.target != nil && m != r.latest.target })
	if r.response == nil && len(up) > 0 {
		r.calls++
		r.sent, r.response = r.latest, make(chan error, 1) // buffered, because the response may never be received
		// Pick a node pseudo-randomly. Package draw hashes the seed, the subject and the number of the call.
		m := up[draw.Mix(draw.Mix(d.cluster.seed, draw.Hash(r.subject)), r.calls)%uint64(len(up))]
		call, response, n := r.sent.call, r.response, m.current.node
		m.goroutines.Go(func() { response <- call(n) }) // bounded by the node's API timeout; joined by simCluster.close
	}
	d.runAt(d.net.Now()+requestPollInterval, func() error { d.pollRequest(r); return nil })
}

// startPause executes a "pause" step, for some roles or for the whole pipeline. The returned undo requests the resume.
// Both requests are recorded in the history, so that the checkers require no progress between them, and require that
// the cluster resumes in time afterwards.
func (d *scenarioDriver) startPause(st scenarioStep) (undo func() error) {
	roles := st.action.roles
	if len(roles) == 0 {
		roles = []string{""}
	}
	request := func(kind check.EventKind, paused bool) {
		for _, role := range roles {
			d.cluster.history.Add(check.Event{Kind: kind, Text: role})
			d.requestPause(role, paused)
		}
	}
	request(check.EventPauseAsked, true)
	return func() error {
		request(check.EventResumed, false)
		return nil
	}
}

// requestPause submits a command to pause or resume a role. An empty role means the whole pipeline.
func (d *scenarioDriver) requestPause(role string, paused bool) {
	target := path.Join(d.cluster.pipeline.Name, role)
	c := adminCommand{call: func(n *node.Node) error { return n.Pause(context.Background(), target, paused) }}
	if paused {
		c.onSuccess = func() { d.cluster.history.Add(check.Event{Kind: check.EventPaused, Text: role}) }
	}
	// maybePaused is set from the request to pause the pipeline until a resume has succeeded.
	if role == "" && paused {
		d.maybePaused = true
	} else if role == "" {
		c.onSuccess = func() { d.maybePaused = false }
	}
	d.submitCommand(target, c)
}
