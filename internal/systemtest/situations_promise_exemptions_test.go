package systemtest

import (
	"os"
	"strings"
	"testing"
)

// A promiseExemption is an event after which an item may be delivered once more. A scenario tolerates no other repeat.
// Each one quotes the manual, and the covering test prints them after its excluded pairs.
type promiseExemption struct{ when, page, sentence string }

var (
	afterKill = promiseExemption{"after kill -9, unless their calls had finished", "reference/second-runs.md",
		"The calls in progress, and those that finished in the last 100 ms, or 2 s on a busy machine. " +
			"Without `idempotent: false`, quick calls finish in groups of up to 200 ms"}
	onRequest = promiseExemption{"after --from-start, --allow-duplicates or a replay", "concepts/delivery.md",
		"or if you ask for it"}
	afterRestore = promiseExemption{"after a restore, unless the saved state has seen them", "reference/operations/backups.md",
		"**records delivered during or after the backup arrive twice**"}
	asNewInput = promiseExemption{"if stdin or a program delivers them again", "reference/second-runs.md",
		"With `--resume`, or after a node's restart or `weir apply`, their lines count as new input"}
	asNewLog = promiseExemption{"if a followed file is replaced", "reference/second-runs.md",
		"While weir follows a file, a file that replaces it counts as a new log"}
	withoutSideEffects = promiseExemption{"if input is read again without idempotent: false", "concepts/delivery.md",
		"Input that you feed in twice gets new IDs, and is stored twice"}
	// byClient needs no call of exempt, since itemClients counts the requests.
	byClient = promiseExemption{"if their client sends them again", "concepts/delivery.md",
		"Examples are a repeated HTTP request or `weir put`"}

	promiseExemptions = []promiseExemption{afterKill, onRequest, afterRestore, asNewInput, asNewLog, withoutSideEffects, byClient}
)

// exempt permits one more delivery of some items. With keepsEarlier, the outputs and dead letters of both may exist.
func (s *promiseScenario) exempt(e promiseExemption, items []int, keepsEarlier bool) {
	if e == withoutSideEffects && s.hasSideEffects() {
		s.t.Fatalf("%s: weir has accepted input that it had read before", callRepeated)
	}
	s.logStep("# The items %v may repeat %s.", items, e.when)
	for _, n := range items {
		s.rereads[n]++
		if keepsEarlier {
			s.keptRereads[n]++
		}
	}
}

// exemptAll permits a second copy of each item so far.
func (s *promiseScenario) exemptAll(e promiseExemption) { s.exempt(e, s.allItems(), true) }

func (s *promiseScenario) allItems() (items []int) {
	for n := range s.items {
		items = append(items, n+1)
	}
	return items
}

func TestPromiseExemptionsAreInManual(t *testing.T) {
	for _, e := range promiseExemptions {
		page, err := os.ReadFile("../../docs/" + e.page)
		if err != nil || !strings.Contains(withoutWhitespace(string(page)), withoutWhitespace(e.sentence)) {
			t.Errorf("docs/%s lacks %q (%v)", e.page, e.sentence, err)
		}
	}
}
