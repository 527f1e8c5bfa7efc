package retry

import (
	"errors"
	"testing"
	"time"

	"weir/internal/failure/breaker"
	"weir/internal/failure/health"
	"weir/stream"
)

// TestDecideNextStep specifies what happens to a failed record. Unless a row says otherwise, the record has failed the
// first of three attempts, alone in its call, on a node without peers, in a role that stores dead letters.
func TestDecideNextStep(t *testing.T) {
	type fact func(*Facts)
	var (
		lastAttempt   fact = func(f *Facts) { f.Attempt = 3 }
		crashesNodes  fact = func(f *Facts) { f.Attempt = 4 }
		singleAttempt fact = func(f *Facts) { f.MaxAttempts = 1 }
		sharedCall    fact = func(f *Facts) { f.SharedCall = true }
		keyed         fact = func(f *Facts) { f.KeepsOrder = true }
		noDeadLetters fact = func(f *Facts) { f.HasDeadLetters = false }
	)
	node := func(s health.Standing) fact { return func(f *Facts) { f.Node = s } }
	plain, outage := errors.New("failed"), errors.New("the outage has lasted too long")
	breakerSays := func(a breaker.Action) fact {
		return func(f *Facts) { f.Breaker = breaker.Decision{Action: a, Delay: time.Minute, Reason: outage} }
	}
	config := health.MarkNonLocal(&stream.ConfigError{Err: plain})
	local := health.MarkLocal(&stream.ConfigError{Err: plain})
	started := health.MarkWorkStarted(local)

	for _, c := range []struct {
		name  string
		err   error
		facts []fact
		want  Step
	}{
		{"plain error", plain, nil, Step{Action: ActionRetry}},
		{"plain error with a key", plain, []fact{keyed}, Step{Action: ActionRetry, StaysHere: true}},
		{"plain error in a batch", plain, []fact{sharedCall}, Step{Action: ActionSplit}},
		{"last attempt", plain, []fact{lastAttempt}, Step{Action: ActionDeadLetter}},
		{"last attempt without dead letters", plain, []fact{lastAttempt, noDeadLetters}, Step{Action: ActionStopAtRecord}},

		{"poison", stream.Poison(plain), nil, Step{Action: ActionDeadLetter}},
		{"poison without dead letters", stream.Poison(plain), []fact{noDeadLetters}, Step{Action: ActionStopAtRecord}},
		{"quarantine", stream.Poison(errors.New("every node that worked on it alone died")), []fact{crashesNodes}, Step{Action: ActionDeadLetter}},

		{"retry", stream.Retry(time.Second, plain), nil, Step{Action: ActionWait, Delay: time.Second}},
		{"retry with a negative delay", stream.Retry(-1, plain), nil, Step{Action: ActionWait}},
		{"retry at the last attempt", stream.Retry(0, plain), []fact{lastAttempt, keyed}, Step{Action: ActionWait, StaysHere: true}},
		{"retry around poison", stream.Retry(0, stream.Poison(plain)), nil, Step{Action: ActionWait}},
		{"doubt", stream.Doubt(time.Second, plain), nil, Step{Action: ActionRetry}},
		{"doubt at the last attempt", stream.Doubt(time.Second, plain), []fact{lastAttempt}, Step{Action: ActionWait, Delay: time.Second}},

		{"wrong setting", config, []fact{node(health.Ejected)}, Step{Action: ActionStop, StopErr: config}},
		{"local error", local, nil, Step{Action: ActionTryOtherNodes, Delay: LocalErrorDelay}},
		{"local error in a call", started, []fact{node(health.Healthy)}, Step{Action: ActionRetry}},
		{"local error in a call, without peers", started, nil, Step{Action: ActionStop, StopErr: started}},
		{"local error in a call, like the peers", started, []fact{node(health.FailingLikePeers)}, Step{Action: ActionStop, StopErr: started}},

		{"suspect node", plain, []fact{node(health.Suspect)}, Step{Action: ActionRetry}},
		{"ejected node", plain, []fact{node(health.Ejected), lastAttempt}, Step{Action: ActionWait}},
		{"ejected node and poison", stream.Poison(plain), []fact{node(health.Ejected)}, Step{Action: ActionDeadLetter}},
		{"ejected node and one attempt", plain, []fact{node(health.Ejected), singleAttempt}, Step{Action: ActionDeadLetter}},
		{"ejected node and a long outage", plain, []fact{node(health.Ejected), breakerSays(breaker.Stop)}, Step{Action: ActionWait}},

		{"outage", plain, []fact{breakerSays(breaker.Hold), lastAttempt}, Step{Action: ActionHold, Delay: time.Minute}},
		{"long outage", plain, []fact{breakerSays(breaker.Stop)}, Step{Action: ActionStop, StopErr: outage}},
		{"unusable response", stream.Poison(plain), []fact{breakerSays(breaker.UseAttempt)}, Step{Action: ActionRetry}},
	} {
		facts := Facts{Err: c.err, Class: ClassOf(c.err), Attempt: 1, MaxAttempts: 3, HasDeadLetters: true, Node: health.Unrated}
		for _, set := range c.facts {
			set(&facts)
		}
		if got := Decide(facts); got != c.want {
			t.Errorf("%s: got %+v, want %+v", c.name, got, c.want)
		}
	}
}
