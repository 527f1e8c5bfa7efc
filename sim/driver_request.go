package sim

import (
	"context"
	"path"
	"slices"
	"time"

	"weir/internal/base/draw"
	"weir/node"
	"weir/sim/internal/check"
)

// requestPollInterval is how often the driver, which executes a scenario's steps, checks for the response to an API
// call, and retries a failed call.
const requestPollInterval = 100 * time.Millisecond

// adminCommand is an action that a scenario step takes on behalf of a human operator, such as a pause or a graph change.
// The driver executes it by calling the API of a node.
type adminCommand struct {
	call      func(*node.Node) error
	target    *member // the simulated node to call; nil selects any running one
	onSuccess func()  // called by the driver after the call has succeeded; may be nil
}

// pendingRequest is the driver's outstanding request to change one subject, such as the pause state of one role. It
// holds the newest command for that subject.
//
// A call can fail at any time during a simulation, because its node dies or the cluster has no leader. The driver
// therefore retries the command on random running nodes, as an operator would, until one call succeeds or the run is
// finished. At most one call per subject is in flight, and a newer command supersedes an older one.
type pendingRequest struct {
	subject                    string
	latestCommand, sentCommand *adminCommand // the newest command, and the one that the last call executed
	calls                      uint64        // number of calls so far
	response                   chan error    // receives the result of the last call; nil if no call is in flight
}

// submitCommand starts to execute c in the background. It supersedes any pending command with the same subject.
func (d *scenarioDriver) submitCommand(subject string, c adminCommand) {
	if r := d.requests[subject]; r != nil { // an earlier command has not succeeded yet
		r.latestCommand = &c
		return
	}
	d.requests[subject] = &pendingRequest{subject: subject, latestCommand: &c}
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
		if err == nil && r.sentCommand == r.latestCommand {
			delete(d.requests, r.subject)
			if r.sentCommand.onSuccess != nil {
				r.sentCommand.onSuccess()
			}
			return
		}
	default:
	}
	candidates := slices.DeleteFunc(d.cluster.runningMembers(), func(m *member) bool { return r.latestCommand.target != nil && m != r.latestCommand.target })
	if r.response == nil && len(candidates) > 0 {
		r.calls++
		r.sentCommand, r.response = r.latestCommand, make(chan error, 1) // buffered, because the response may never be received
		// Pick a node by a hash of the seed, the subject and the number of the call, so that the choice is reproducible.
		m := candidates[draw.Mix(draw.Mix(d.cluster.seed, draw.Hash(r.subject)), r.calls)%uint64(len(candidates))]
		call, response, n := r.sentCommand.call, r.response, m.current.node
		m.goroutines.Go(func() { response <- call(n) }) // bounded by the node's API timeout; joined by simCluster.close
	}
	d.runAt(d.net.Now()+requestPollInterval, func() error { d.pollRequest(r); return nil })
}

// startPause executes a "pause" step, for some roles or for the whole pipeline. The returned undo requests the resume.
// Both requests are recorded in the history when they are made. The checkers then accept a lack of progress between the
// two, and require the cluster to make progress again soon after the second.
func (d *scenarioDriver) startPause(st scenarioStep) (undo func() error) {
	roles := st.action.roles
	if len(roles) == 0 {
		roles = []string{""}
	}
	requestAll := func(kind check.EventKind, paused bool) {
		for _, role := range roles {
			d.cluster.history.Add(check.Event{Kind: kind, Text: role})
			d.requestPause(role, paused)
		}
	}
	requestAll(check.EventPauseAsked, true)
	return func() error {
		requestAll(check.EventResumed, false)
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
	// The checker of scheduled runs must know when the pipeline could be paused. That is from the request to pause it until
	// a resume has succeeded.
	if role == "" && paused {
		d.maybePaused = true
	} else if role == "" {
		c.onSuccess = func() { d.maybePaused = false }
	}
	d.submitCommand(target, c)
}
