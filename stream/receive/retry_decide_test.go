package receive

import (
	"errors"
	"testing"
	"time"

	"weir/internal/failure/breaker"
	"weir/internal/failure/health"
	"weir/stream"
	"weir/stream/internal/retry"
)

// TestDecideNextStep specifies what happens to a failed record. Unless a row says otherwise, the record has failed the
// first of three attempts, alone in its call, on a node without peers, in a role that stores dead letters.
func TestDecideNextStep(t *testing.T) {
	type fact func(*retry.Facts)
	var (
		lastAttempt   fact = func(f *retry.Facts) { f.Attempt = 3 }
		crashesNodes  fact = func(f *retry.Facts) { f.Attempt = 4 }
		singleAttempt fact = func(f *retry.Facts) { f.MaxAttempts = 1 }
		sharedCall    fact = func(f *retry.Facts) { f.SharedCall = true }
		keyed         fact = func(f *retry.Facts) { f.KeepsOrder = true }
		noDeadLetters fact = func(f *retry.Facts) { f.HasDeadLetters = false }
	)
	node := func(s health.Standing) fact { return func(f *retry.Facts) { f.Node = s } }
	plain, outage := errors.New("failed"), errors.New("the outage has lasted too long")
	breakerSays := func(a breaker.Action) fact {
		return func(f *retry.Facts) { f.Breaker = breaker.Decision{Action: a, Delay: time.Minute, Reason: outage} }
	}
	config := health.MarkNonLocal(&stream.ConfigError{plain})
	local := health.MarkLocal(&stream.ConfigError{plain})
	started := health.MarkWorkStarted(local)

	for _, c := range []struct {
		name  string
		err   error
		facts []fact
		want  retry.Step
	}{
		{"plain error", plain, nil, retry.Step{Action: retry.ActionRetry}},
		{"plain error with a key", plain, []fact{keyed}, retry.Step{Action: retry.ActionRetry, StaysHere: true}},
		{"plain error in a batch", plain, []fact{sharedCall}, retry.Step{Action: retry.ActionSplit}},
		{"last attempt", plain, []fact{lastAttempt}, retry.Step{Action: retry.ActionDeadLetter}},
		{"last attempt without dead letters", plain, []fact{lastAttempt, noDeadLetters}, retry.Step{Action: retry.ActionStopAtRecord}},

		{"poison", stream.Poison(plain), nil, retry.Step{Action: retry.ActionDeadLetter}},
		{"poison without dead letters", stream.Poison(plain), []fact{noDeadLetters}, retry.Step{Action: retry.ActionStopAtRecord}},
		{"quarantine", stream.Poison(errPoisonRecord), []fact{crashesNodes}, retry.Step{Action: retry.ActionDeadLetter}},

		{"retry", stream.Retry(time.Second, plain), nil, retry.Step{Action: retry.ActionWait, Delay: time.Second}},
		{"retry with a negative delay", stream.Retry(-1, plain), nil, retry.Step{Action: retry.ActionWait}},
		{"retry at the last attempt", stream.Retry(0, plain), []fact{lastAttempt, keyed}, retry.Step{Action: retry.ActionWait, StaysHere: true}},
		{"retry around poison", stream.Retry(0, stream.Poison(plain)), nil, retry.Step{Action: retry.ActionWait}},
		{"doubt", stream.Doubt(time.Second, plain), nil, retry.Step{Action: retry.ActionRetry}},
		{"doubt at the last attempt", stream.Doubt(time.Second, plain), []fact{lastAttempt}, retry.Step{Action: retry.ActionWait, Delay: time.Second}},

		{"wrong setting", config, []fact{node(health.Ejected)}, retry.Step{Action: retry.ActionStop, StopErr: config}},
		{"local error", local, nil, retry.Step{Action: retry.ActionTryOtherNodes, Delay: retry.LocalErrorDelay}},
		{"local error in a call", started, []fact{node(health.Healthy)}, retry.Step{Action: retry.ActionRetry}},
		{"local error in a call, without peers", started, nil, retry.Step{Action: retry.ActionStop, StopErr: started}},
		{"local error in a call, like the peers", started, []fact{node(health.FailingLikePeers)}, retry.Step{Action: retry.ActionStop, StopErr: started}},

		{"suspect node", plain, []fact{node(health.Suspect)}, retry.Step{Action: retry.ActionRetry}},
		{"ejected node", plain, []fact{node(health.Ejected), lastAttempt}, retry.Step{Action: retry.ActionWait}},
		{"ejected node and poison", stream.Poison(plain), []fact{node(health.Ejected)}, retry.Step{Action: retry.ActionDeadLetter}},
		{"ejected node and one attempt", plain, []fact{node(health.Ejected), singleAttempt}, retry.Step{Action: retry.ActionDeadLetter}},
		{"ejected node and a long outage", plain, []fact{node(health.Ejected), breakerSays(breaker.Stop)}, retry.Step{Action: retry.ActionWait}},

		{"outage", plain, []fact{breakerSays(breaker.Hold), lastAttempt}, retry.Step{Action: retry.ActionHold, Delay: time.Minute}},
		{"long outage", plain, []fact{breakerSays(breaker.Stop)}, retry.Step{Action: retry.ActionStop, StopErr: outage}},
		{"unusable response", stream.Poison(plain), []fact{breakerSays(breaker.UseAttempt)}, retry.Step{Action: retry.ActionRetry}},
	} {
		facts := retry.Facts{Err: c.err, Class: retry.ClassOf(c.err), Attempt: 1, MaxAttempts: 3, HasDeadLetters: true, Node: health.Unrated}
		for _, set := range c.facts {
			set(&facts)
		}
		if got := retry.Decide(facts); got != c.want {
			t.Errorf("%s: got %+v, want %+v", c.name, got, c.want)
		}
	}
}
