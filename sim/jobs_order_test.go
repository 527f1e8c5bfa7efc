package sim

import (
	"errors"
	"math"
	"net/http"
	"testing"

	"github.com/anishathalye/porcupine"

	"weir/node/api"
)

// jobCall is a call about one job, and its answer.
type jobCall struct {
	verb    string // submit, wait, cancel or retry
	status  int    // of HTTP; 0 = the caller does not know what became of the call
	attempt int    // of the job in the answer
	state   string
	result  string
}

// jobModel is a job on one machine that never fails. A client cancels only the first attempt, once, and retries once.
type jobModel struct {
	attempt int       // 0 = there is no job
	ends    [3]string // by attempt: state and result; "" = no call has seen an end
}

// endUntold is an end that a call has seen, without learning which one.
const endUntold = "ended"

// step returns the job after a call, and whether the job could give that answer. An attempt may end by itself at any time, but not as
// cancelled.
func (m jobModel) step(c jobCall) (bool, jobModel) {
	ok, open := true, m.attempt == 1 && m.ends[1] == ""
	switch {
	case c.status == http.StatusNotFound, c.verb == "submit" && c.status == http.StatusTooManyRequests:
		ok = m.attempt == 0
	case c.verb == "submit":
		m.attempt = max(m.attempt, 1)
	case c.verb == "wait":
		if c.attempt < 1 || c.attempt > m.attempt {
			return false, m
		}
		was := m.ends[c.attempt]
		m.ends[c.attempt] = c.state + c.result
		ok = was == c.state+c.result || (was == "" || was == endUntold) && c.state != "cancelled"
	case c.verb == "cancel" && c.status == http.StatusConflict:
		if ok = m.attempt > 0; open {
			m.ends[1] = endUntold
		}
	case c.verb == "cancel" && open:
		m.ends[1] = "cancelled"
	case c.verb == "retry" && c.status > http.StatusOK: // refused
	case c.verb == "retry" && m.ends[1] != "":
		m.attempt = 2
	default:
		ok = c.status == 0
	}
	return ok, m
}

// linearizable reports whether the calls about a job have an order that fits their times and jobModel.
func linearizable(calls []porcupine.Operation) bool {
	return porcupine.CheckOperations(porcupine.Model{
		Init: func() any { return jobModel{} },
		Step: func(m, call, _ any) (bool, any) { return m.(jobModel).step(call.(jobCall)) },
	}, calls)
}

// call makes a call about a job, and notes it. A call with an unknown outcome may take effect at any later time.
func (r *jobsRun) call(id, verb string, do func() (api.Job, error)) (api.Job, error) {
	op := porcupine.Operation{Call: r.clock.Add(1)}
	j, err := do()
	op.Return = r.clock.Add(1)
	c := jobCall{verb: verb}
	switch refused, _ := errors.AsType[*api.Error](err); {
	case err == nil:
		c = jobCall{verb, http.StatusOK, j.Attempt, j.State, string(j.Result)}
	case refused != nil && refused.Status != http.StatusServiceUnavailable:
		c.status = refused.Status
	case verb == "wait":
		return j, err
	default:
		op.Return = math.MaxInt64
	}
	op.Input = c
	r.see(id, func(seen *jobSeen) {
		if n := len(seen.calls); c.status != 0 || n == 0 || seen.calls[n-1].Input != op.Input { // a second unknown submit adds nothing
			seen.calls = append(seen.calls, op)
		}
	})
	return j, err
}

func TestJobModel(t *testing.T) {
	submit, busy := jobCall{verb: "submit", status: 200}, jobCall{verb: "submit", status: 429}
	cancel, late, retry := jobCall{verb: "cancel", status: 200}, jobCall{verb: "cancel", status: 409}, jobCall{verb: "retry", status: 200}
	done, again := jobCall{"wait", 200, 1, "done", "1"}, jobCall{"wait", 200, 2, "done", "2"}
	cancelled := jobCall{"wait", 200, 1, "cancelled", ""}
	for want, histories := range map[bool][][]jobCall{
		true: {{busy, submit, submit, late, done, done}, {submit, cancel, cancelled, retry, again}},
		false: {
			{submit, busy}, {busy, done}, {submit, cancel, done}, {submit, done, cancel}, {submit, late, cancelled}, {submit, done, again},
			{submit, done, {"wait", 200, 1, "done", "2"}}, {submit, {verb: "wait", status: 404}},
		},
	} {
		for _, calls := range histories {
			var ops []porcupine.Operation
			for i, c := range calls {
				ops = append(ops, porcupine.Operation{Input: c, Call: int64(2 * i), Return: int64(2*i + 1)})
			}
			if linearizable(ops) != want {
				t.Errorf("%v: linearizable is not %t", calls, want)
			}
		}
	}
}
