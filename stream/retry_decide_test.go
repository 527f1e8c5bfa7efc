package stream

import (
	"errors"
	"testing"
	"time"

	"weir/internal/failure/breaker"
	"weir/internal/failure/health"
)

// TestDecideNextStep specifies what happens to a failed record. Unless a row says otherwise, the record has failed the
// first of three attempts, alone in its call, on a node without peers, in a role that stores dead letters.
func TestDecideNextStep(t *testing.T) {
	type fact func(*failureFacts)
	var (
		lastAttempt   fact = func(f *failureFacts) { f.attempt = 3 }
		crashesNodes  fact = func(f *failureFacts) { f.attempt = 4 }
		singleAttempt fact = func(f *failureFacts) { f.maxAttempts = 1 }
		sharedCall    fact = func(f *failureFacts) { f.sharedCall = true }
		keyed         fact = func(f *failureFacts) { f.keepsOrder = true }
		noDeadLetters fact = func(f *failureFacts) { f.hasDeadLetters = false }
	)
	node := func(s health.Standing) fact { return func(f *failureFacts) { f.node = s } }
	plain, outage := errors.New("failed"), errors.New("the outage has lasted too long")
	breakerSays := func(a breaker.Action) fact {
		return func(f *failureFacts) { f.breaker = breaker.Decision{Action: a, Delay: time.Minute, Reason: outage} }
	}
	config := health.MarkNonLocal(&ConfigError{plain})
	local := health.MarkLocal(&ConfigError{plain})
	started := health.MarkWorkStarted(local)

	for _, c := range []struct {
		name  string
		err   error
		facts []fact
		want  nextStep
	}{
		{"plain error", plain, nil, nextStep{action: actionRetry}},
		{"plain error with a key", plain, []fact{keyed}, nextStep{action: actionRetry, staysHere: true}},
		{"plain error in a batch", plain, []fact{sharedCall}, nextStep{action: actionSplit}},
		{"last attempt", plain, []fact{lastAttempt}, nextStep{action: actionDeadLetter}},
		{"last attempt without dead letters", plain, []fact{lastAttempt, noDeadLetters}, nextStep{action: actionStopAtRecord}},

		{"poison", Poison(plain), nil, nextStep{action: actionDeadLetter}},
		{"poison without dead letters", Poison(plain), []fact{noDeadLetters}, nextStep{action: actionStopAtRecord}},
		{"quarantine", Poison(errPoisonRecord), []fact{crashesNodes}, nextStep{action: actionDeadLetter}},

		{"retry", Retry(time.Second, plain), nil, nextStep{action: actionWait, delay: time.Second}},
		{"retry with a negative delay", Retry(-1, plain), nil, nextStep{action: actionWait}},
		{"retry at the last attempt", Retry(0, plain), []fact{lastAttempt, keyed}, nextStep{action: actionWait, staysHere: true}},
		{"retry around poison", Retry(0, Poison(plain)), nil, nextStep{action: actionWait}},
		{"doubt", Doubt(time.Second, plain), nil, nextStep{action: actionRetry}},
		{"doubt at the last attempt", Doubt(time.Second, plain), []fact{lastAttempt}, nextStep{action: actionWait, delay: time.Second}},

		{"wrong setting", config, []fact{node(health.Ejected)}, nextStep{action: actionStop, stopErr: config}},
		{"local error", local, nil, nextStep{action: actionTryOtherNodes, delay: localErrorRetryDelay}},
		{"local error in a call", started, []fact{node(health.Healthy)}, nextStep{action: actionRetry}},
		{"local error in a call, without peers", started, nil, nextStep{action: actionStop, stopErr: started}},
		{"local error in a call, like the peers", started, []fact{node(health.FailingLikePeers)}, nextStep{action: actionStop, stopErr: started}},

		{"suspect node", plain, []fact{node(health.Suspect)}, nextStep{action: actionRetry}},
		{"ejected node", plain, []fact{node(health.Ejected), lastAttempt}, nextStep{action: actionWait}},
		{"ejected node and poison", Poison(plain), []fact{node(health.Ejected)}, nextStep{action: actionDeadLetter}},
		{"ejected node and one attempt", plain, []fact{node(health.Ejected), singleAttempt}, nextStep{action: actionDeadLetter}},
		{"ejected node and a long outage", plain, []fact{node(health.Ejected), breakerSays(breaker.Stop)}, nextStep{action: actionWait}},

		{"outage", plain, []fact{breakerSays(breaker.Hold), lastAttempt}, nextStep{action: actionHold, delay: time.Minute}},
		{"long outage", plain, []fact{breakerSays(breaker.Stop)}, nextStep{action: actionStop, stopErr: outage}},
		{"unusable response", Poison(plain), []fact{breakerSays(breaker.UseAttempt)}, nextStep{action: actionRetry}},
	} {
		facts := failureFacts{err: c.err, attempt: 1, maxAttempts: 3, hasDeadLetters: true, node: health.Unrated}
		for _, set := range c.facts {
			set(&facts)
		}
		if got := decideNextStep(facts); got != c.want {
			t.Errorf("%s: got %+v, want %+v", c.name, got, c.want)
		}
	}
}
