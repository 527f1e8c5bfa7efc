package systemtest

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"

	"weir/internal/connector"
	"weir/internal/run/datadir"
	"weir/node/api"
)

// maxListLimit is the most dead letters that one request can list.
const maxListLimit = 1000

// This file compares the witness's log, the sinks and the dead letters of a promise scenario with the promises.

// Each violation is reported under the name of its promise.
const (
	documentSplit  = "a document was split"
	callRepeated   = "a call with side effects was repeated"
	resultNotSaved = "a call that had finished before a kill was repeated"
	staleLeftover  = "an earlier reading was not replaced"
	rowOverwritten = "a replay may have overwritten a newer row"
	stateMismatch  = "state and positions disagree"
)

// asksForLines reports whether the user has asked for the lines of documents.
func (p promisePipeline) asksForLines() bool {
	return p.role == "line" && (p.format == indentedJSON || p.format == htmlPages)
}

// roleRejectsFormat reports whether all items may become dead letters without a call: a step needs JSON, and a record
// with side effects cannot have a call for each line.
func (p promisePipeline) roleRejectsFormat() bool {
	return promiseRoles[p.role].needsJSON && !p.format.isJSON() || p.asksForLines() && p.hasSideEffects()
}

func (p promisePipeline) sinkRejectsFormat() bool {
	return !p.format.isJSON() && (p.sink.ReadsJSON || p.sink.Upserts || p.sink.Results)
}

func (p promisePipeline) stateRejectsFormat() bool { return p.stateful && p.tapFormat() == htmlPages }

// countItems returns how often each item occurs in texts.
func countItems(texts ...string) map[int]int {
	counts := make(map[int]int)
	for _, text := range texts {
		for _, n := range itemsIn(text) {
			counts[n]++
		}
	}
	return counts
}

// storedTexts returns the sink's rows, messages or requests. For a sink that stores plain text, it returns all as one.
func (s *promiseScenario) storedTexts() (texts []string) {
	for _, stored := range s.read() {
		texts = append(texts, stored.line)
	}
	if s.sink.Stores == connector.StoresText || s.sink.Directory != "" || s.sink.Program.IsSet() {
		return []string{strings.Join(texts, "\n")}
	}
	return texts
}

func (s *promiseScenario) carriedOutCalls() (bodies []string) {
	for _, call := range s.witness.loggedCalls() {
		if call.carriedOut {
			bodies = append(bodies, call.body)
		}
	}
	return bodies
}

// deadLetters returns the bodies of the dead letters by role.
func (s *promiseScenario) deadLetters() (map[string][]string, error) {
	letters, err := s.listDeadLetters()
	bodies := make(map[string][]string)
	for _, l := range letters {
		bodies[l.Role] = append(bodies[l.Role], string(l.Body))
	}
	return bodies, err
}

func (s *promiseScenario) listDeadLetters() (letters []api.Letter, _ error) {
	list := func(api.Pick) (all api.Letters, err error) {
		return all, s.request(fmt.Sprint("GET /v1/dead?limit=", maxListLimit), &all)
	}
	show := func(p api.Pick) (one api.Letter, err error) { return one, s.request("GET /v1/dead/"+p.IDs[0], &one) }
	if s.main.hasExited() {
		store, err := datadir.OpenDeadLetters(s.path("data"))
		if err != nil {
			return nil, err
		}
		defer store.Close()
		list, show = store.List, store.Show
	}
	all, err := list(api.Pick{Limit: maxListLimit})
	if err != nil {
		return nil, err
	}
	for _, entry := range all.Letters {
		letter, err := show(api.Pick{IDs: []string{entry.ID}})
		if apiErr, ok := errors.AsType[*api.Error](err); ok && apiErr.Status == http.StatusNotFound { // A replay has deleted it since the list was made.
			continue
		}
		if err != nil {
			return nil, err
		}
		letters = append(letters, letter)
	}
	return letters, nil
}

// stateOutputs counts the items that the stateful branch has found to be the first with their key, and the others.
func (s *promiseScenario) stateOutputs() (first, later map[int]int) {
	count := func(name string) map[int]int {
		text, _ := os.ReadFile(s.path(name)) // The sink may not have created the file.
		return countItems(string(text))
	}
	return count("first.txt"), count("later.txt")
}

// missingOutcome returns an error unless each item has reached the end of each branch, or is a dead letter for a reason.
func (s *promiseScenario) missingOutcome() error {
	letters, err := s.deadLetters()
	if err != nil {
		return err
	}
	failed, unwritten := countItems(slices.Concat(letters["step"], letters["work"])...), countItems(letters["out"]...)
	stored, called := countItems(s.storedTexts()...), countItems(s.carriedOutCalls()...)
	first, later := s.stateOutputs()
	discards := s.sink.name == "discard"
	for n := 1; n <= s.items; n++ {
		hasResult := stored[n+resultOffset] > 0 || discards && called[n] > 0
		mayFail := s.roleRejectsFormat() || s.sharedRedirectedCall(n)
		if s.witness.isBad(n) || mayFail && !hasResult {
			hasResult = failed[n] > 0
		}
		hasDocument := discards || stored[n] > 0 || s.sinkRejectsFormat() && unwritten[n] > 0
		switch {
		case s.lostItems[n]:
		case !hasResult:
			return fmt.Errorf("item %d lacks its outcome: the sink has %v, and the dead letters %.30q", n, stored, letters)
		case s.format != jsonLines && !hasDocument:
			return fmt.Errorf("the sink lacks document %d: it has %v, and the dead letters %.30q", n, stored, letters)
		case s.stateful && !s.stateRejectsFormat() && first[n]+later[n] == 0:
			return fmt.Errorf("%s: item %d has not passed the stateful branch", stateMismatch, n)
		}
	}
	return nil
}

// sharedRedirectedCall reports whether item n was in a block that got status 303. Such a call is not made again, so all
// its lines are a dead letter.
func (s *promiseScenario) sharedRedirectedCall(n int) bool {
	return s.witness.isBad(redirectedItem) && slices.ContainsFunc(s.carriedOutCalls(), func(body string) bool {
		return slices.Contains(itemsIn(body), n) && slices.Contains(itemsIn(body), redirectedItem)
	})
}

// checkPromises ends the scenario if a promise is broken.
func (s *promiseScenario) checkPromises() {
	s.t.Helper()
	letters, err := s.deadLetters()
	s.must(err)
	stored := s.storedTexts()
	s.checkDocuments(stored, letters)
	if s.hasSideEffects() {
		s.checkCopies(callRepeated, "the witness", s.carriedOutCalls(), s.rereads)
	}
	if s.isSlow {
		s.checkSavedCalls()
	}
	for role, bodies := range letters {
		s.checkCopies(staleLeftover, "the dead letters of "+role, bodies, s.keptRereads)
	}
	if s.sink.File != "" && !s.sink.Rotates { // The case of a rotating sink also reads the files that weir has set aside.
		s.checkCopies(staleLeftover, "the sink", stored, s.keptRereads)
	}
	s.checkState()
	if s.t.Failed() {
		s.t.FailNow()
	}
}

func (s *promiseScenario) checkDocuments(stored []string, letters map[string][]string) {
	check := func(where string, texts []string) {
		if i := slices.IndexFunc(texts, hasFragment); i >= 0 {
			s.t.Errorf("%s: %s got %.2000q", documentSplit, where, texts[i])
		}
	}
	check("the sink", stored)
	for role, bodies := range letters {
		if role != "work" || !s.asksForLines() {
			check("a dead letter of "+role, bodies)
		}
	}
	if !s.asksForLines() {
		var bodies []string
		for _, call := range s.witness.loggedCalls() {
			bodies = append(bodies, call.body)
		}
		check("the witness", bodies)
	}
}

// checkCopies reports the items and results that texts have more often than rereads and their clients justify.
func (s *promiseScenario) checkCopies(promise, where string, texts []string, rereads map[int]int) {
	counts := countItems(texts...)
	var excess []string
	for n := 1; n <= s.items; n++ {
		got, limit := max(counts[n], counts[n+resultOffset]), 1+rereads[n]+s.clients.resends(n)
		if got > limit {
			excess = append(excess, fmt.Sprintf("item %d %d times, want at most %d", n, got, limit))
		}
	}
	if excess != nil {
		s.t.Errorf("%s: %s got %s", promise, where, strings.Join(excess, "; "))
	}
}

// checkSavedCalls checks that an item whose call had finished before a kill gets another only as new input.
func (s *promiseScenario) checkSavedCalls() {
	counts := make(map[int]int)
	for _, call := range s.witness.loggedCalls()[s.callsBeforeKill:] {
		for _, n := range itemsIn(call.body) {
			counts[n]++
		}
	}
	for n := 1; n <= s.items; n++ {
		if limit := s.rereads[n] + s.clients.resends(n); s.savedItems[n] && counts[n] > limit {
			s.t.Errorf("%s: item %d has had %d calls since, want at most %d", resultNotSaved, n, counts[n], limit)
		}
	}
}

// checkState checks the stateful branch. If its state is ahead of the tap's position, an item passes twice. If the state
// is behind, two items are the first with their key.
func (s *promiseScenario) checkState() {
	first, later := s.stateOutputs()
	firstByKey := make(map[int]int)
	for n := 1; n <= s.items; n++ {
		if got, limit := first[n]+later[n], 1+s.keptRereads[n]+s.clients.resends(n); got > limit {
			s.t.Errorf("%s: item %d has passed the stateful branch %d times, want at most %d", stateMismatch, n, got, limit)
			return
		}
		if first[n] == 0 {
			continue
		}
		if other, ok := firstByKey[n%batchItems]; ok {
			s.t.Errorf("%s: both item %d and item %d were the first with their key", stateMismatch, other, n)
			return
		}
		firstByKey[n%batchItems] = n
	}
}

// checkNoObsoleteLetters checks that no dead letter is left once the role under test has succeeded on every item.
func (s *promiseScenario) checkNoObsoleteLetters() {
	if s.witness.isBad(failingItem) || s.roleRejectsFormat() || s.sinkRejectsFormat() || !s.isBatch() {
		return
	}
	letters, err := s.deadLetters()
	s.must(err)
	if len(letters["work"]) > 0 {
		s.t.Errorf("%s: all items have succeeded, but these dead letters remain: %.30q", staleLeftover, letters["work"])
	}
}
