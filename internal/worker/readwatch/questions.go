package readwatch

import (
	"fmt"
	"maps"
	"path/filepath"
	"strings"
	"time"

	"weir/internal/responsecache/readlist"
)

// maxPathQuestions limits the listings and the misses of a role, each. A function may look for another file for each record, and
// must leave room for the files that it reads.
const maxPathQuestions = readlist.MaxFacts / 5

var gapOfTooManyPaths = fmt.Sprintf("it has listed or missed more than %d paths", maxPathQuestions)

// A questionLog answers the notices that are not about the content of a file.
type questionLog struct {
	*Scope
	asked  map[readlist.Key]bool
	counts map[readlist.Kind]int // of asked
	// isIncomplete is set once a question has exceeded maxPathQuestions.
	isIncomplete bool
	// Each variable is also looked up in each of envFiles, which has names.
	variables, envFiles map[string]bool
	// listedAt has the directories that some process has opened while a program ran, until they count. hasData has those in which a
	// file was read. It is false for one with source code, which an interpreter lists.
	listedAt map[string]int64
	hasData  map[string]bool
}

func newQuestionLog(scope *Scope) questionLog {
	return questionLog{Scope: scope, asked: make(map[readlist.Key]bool), counts: make(map[readlist.Kind]int),
		variables: make(map[string]bool), envFiles: map[string]bool{".env": true},
		listedAt: make(map[string]int64), hasData: map[string]bool{scope.Root: false, scope.Dir: false}}
}

func (q *questionLog) addOpenedFile(path string) {
	if _, isKnown := q.hasData[filepath.Dir(path)]; !isKnown || q.IsSource(path) {
		q.hasData[filepath.Dir(path)] = !q.IsSource(path)
	}
}

// answer returns the facts for the questions that are new.
func (q *questionLog) answer(notices []readlist.Notice) readlist.Set {
	facts := make(readlist.Set)
	for _, n := range notices {
		switch {
		case n.Kind == readlist.DotEnv:
			q.envFiles[q.nameOf(n.Name)] = true
		case n.Kind == readlist.Listing && !q.IsFunction:
			q.listedAt[n.Name] = n.TimeMS
		default:
			q.ask(facts, n)
		}
	}
	// The watcher does not know who has listed a directory. That counts for a program only if a data file was read there too.
	maps.DeleteFunc(q.listedAt, func(dir string, timeMS int64) bool {
		if q.hasData[dir] {
			q.ask(facts, readlist.Notice{Kind: readlist.Listing, Name: dir, TimeMS: timeMS})
		}
		return q.hasData[dir]
	})
	for file := range q.envFiles {
		for variable := range q.variables {
			q.ask(facts, readlist.Notice{Kind: readlist.DotEnv, Name: file + "/" + variable})
		}
	}
	return facts
}

// ask adds the answer to facts, if the question is new and counts.
func (q *questionLog) ask(facts readlist.Set, n readlist.Notice) {
	name, counts := q.nameInKey(n)
	key := readlist.KeyOf(n.Kind, name)
	if !counts || q.asked[key] {
		return
	}
	q.asked[key] = true
	q.counts[n.Kind]++
	fact := readlist.Fact{IsCertain: q.IsPython && n.Write != readlist.Passed}
	switch isAboutPath := n.Kind == readlist.Listing || n.Kind == readlist.Presence; {
	case isAboutPath && q.IsShipped:
		fact.Digest = readlist.Unanswered
	case n.Kind == readlist.Presence:
		fact.Digest = readlist.Absent
	case n.Kind == readlist.Listing:
		fact.Digest = q.ListingAt(name, time.UnixMilli(n.TimeMS+1).UnixNano()).Digest
	case n.Kind == readlist.Import:
		fact = q.Ask(key, readlist.Fact{Stamp: q.nameOf(filepath.Dir(n.Name))})
	default:
		fact = q.Ask(key, readlist.Fact{})
	}
	if fact.Digest != "" {
		facts[key] = fact
	}
	if n.Kind == readlist.Variable && fact.Digest != "" && !strings.Contains(name, "/") {
		q.variables[name] = true
	}
}

// nameInKey returns false for a question that the machine with the data directory cannot ask again, or that says nothing about
// the role's code.
func (q *questionLog) nameInKey(n readlist.Notice) (name string, counts bool) {
	switch n.Kind {
	case readlist.Listing, readlist.Presence:
		isHidden := strings.Contains(strings.TrimPrefix(n.Name, q.Root), "/.")
		counts = q.isInRoot(n.Name) && !isHidden && !q.IsNoCode(n.Name, n.Kind == readlist.Listing)
		if counts && q.counts[n.Kind] >= maxPathQuestions {
			q.isIncomplete = true
			return "", false
		}
		return q.nameOf(n.Name), counts && !strings.Contains(n.Name, "/node_modules/")
	case readlist.Import, readlist.NodePackage:
		if q.IsShipped { // The data directory keeps the fact only if its machine has the same package at that path.
			return n.Name, true
		} else if n.IsOnSearchPath {
			return filepath.Base(n.Name), true
		}
		return q.nameOf(n.Name), true
	case readlist.DotEnv:
		return n.Name, !q.IsShipped
	}
	return n.Name, true
}
