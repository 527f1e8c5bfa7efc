package sim

import (
	"errors"
	"math"
	"net/http"
	"testing"

	"github.com/anishathalye/porcupine"

	"weir/node/api"
)

// jobCall is one API call about a job, together with its response.
type jobCall struct {
	op      string // submit, wait, cancel or retry
	status  int    // the HTTP status; 0 if the caller does not know whether the call took effect
	attempt int    // the job's attempt number in the response
	state   string
	result  string
}

// jobModel is the sequential specification against which calls are checked for linearizability: a job on one machine
// that never fails. A client cancels only the first attempt, at most once, and retries at most once.
type jobModel struct {
	attempt  int       // 0 if the job does not exist
	outcomes [3]string // by attempt: the final state and result; empty if no call has seen it end
}

// unknownOutcome marks an attempt that a call has seen to be over, without learning how it ended.
const unknownOutcome = "ended"

// step reports whether the job could have given the response in c, and returns the job's state after the call. An
// attempt may end on its own at any time, but not as cancelled.
func (m jobModel) step(c jobCall) (bool, jobModel) {
	ok, open := true, m.attempt == 1 && m.outcomes[1] == ""
	switch {
	case c.status == http.StatusNotFound, c.op == "submit" && c.status == http.StatusTooManyRequests:
		ok = m.attempt == 0
	case c.op == "submit":
		m.attempt = max(m.attempt, 1)
	case c.op == "wait":
		if c.attempt < 1 || c.attempt > m.attempt {
			return false, m
		}
		prev := m.outcomes[c.attempt]
		m.outcomes[c.attempt] = c.state + c.result
		ok = prev == c.state+c.result || (prev == "" || prev == unknownOutcome) && c.state != "cancelled"
	case c.op == "cancel" && c.status == http.StatusConflict:
		if ok = m.attempt > 0; open {
			m.outcomes[1] = unknownOutcome
		}
	case c.op == "cancel" && open:
		m.outcomes[1] = "cancelled"
	case c.op == "retry" && c.status > http.StatusOK: // rejected
	case c.op == "retry" && m.outcomes[1] != "":
		m.attempt = 2
	default:
		ok = c.status == 0
	}
	return ok, m
}

// isLinearizable reports whether the calls about one job have a sequential order that respects their timing and that
// jobModel accepts.
func isLinearizable(calls []porcupine.Operation) bool {
	return porcupine.CheckOperations(porcupine.Model{
		Init: func() any { return jobModel{} },
		Step: func(m, call, _ any) (bool, any) { return m.(jobModel).step(call.(jobCall)) },
	}, calls)
}

// recordCall makes an API call by calling do, and adds it to the job's history. A call with an unknown outcome may take
// effect at any later time.
func (r *jobHarness) recordCall(id, name string, do func() (api.Job, error)) (api.Job, error) {
	op := porcupine.Operation{Call: r.clock.Add(1)}
	j, err := do()
	op.Return = r.clock.Add(1)
	c := jobCall{op: name}
	switch apiErr, _ := errors.AsType[*api.Error](err); {
	case err == nil:
		c = jobCall{name, http.StatusOK, j.Attempt, j.State, string(j.Result)}
	case apiErr != nil && apiErr.Status != http.StatusServiceUnavailable:
		c.status = apiErr.Status
	case name == "wait":
		return j, err
	default:
		op.Return = math.MaxInt64
	}
	op.Input = c
	r.updateHistory(id, func(seen *jobHistory) {
		if n := len(seen.calls); c.status != 0 || n == 0 || seen.calls[n-1].Input != op.Input { // a repeated submit with an unknown outcome adds nothing
			seen.calls = append(seen.calls, op)
		}
	})
	return j, err
}

func TestJobModel(t *testing.T) {
	submit, busy := jobCall{op: "submit", status: 200}, jobCall{op: "submit", status: 429}
	cancel, late, retry := jobCall{op: "cancel", status: 200}, jobCall{op: "cancel", status: 409}, jobCall{op: "retry", status: 200}
	done, again := jobCall{"wait", 200, 1, "done", "1"}, jobCall{"wait", 200, 2, "done", "2"}
	cancelled := jobCall{"wait", 200, 1, "cancelled", ""}
	for want, histories := range map[bool][][]jobCall{
		true: {{busy, submit, submit, late, done, done}, {submit, cancel, cancelled, retry, again}},
		false: {
			{submit, busy}, {busy, done}, {submit, cancel, done}, {submit, done, cancel}, {submit, late, cancelled}, {submit, done, again},
			{submit, done, {"wait", 200, 1, "done", "2"}}, {submit, {op: "wait", status: 404}},
		},
	} {
		for _, calls := range histories {
			var ops []porcupine.Operation
			for i, c := range calls {
				ops = append(ops, porcupine.Operation{Input: c, Call: int64(2 * i), Return: int64(2*i + 1)})
			}
			if isLinearizable(ops) != want {
				t.Errorf("%v: linearizable is not %t", calls, want)
			}
		}
	}
}
