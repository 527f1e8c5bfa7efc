package state

import (
	"encoding/json"
	"fmt"
	"slices"

	"weir/topology"
)

// The version of the rules by which entries change the State.
//
// An entry must mean the same to every program that applies it, for ever. So a new kind of command, a new meaning of a command or a
// new field of the State counts only from a certain State.Rules on, and is not proposed before. TestRecordedLogs has the old meanings.

const (
	// RulesNow is the version of the rules that a cluster takes as soon as all its nodes know it.
	RulesNow = 1
	// RulesKnown is the newest version that 0.4.0 knows.
	//
	// Deprecated: Use NewestRules.
	RulesKnown = rulesQueue
	// RulesQueue is the version that shards, ejections, backlogs and schedules need.
	RulesQueue = rulesQueue
)

// NewestRules returns the newest version that this program knows. A cluster takes it only when it needs it, so that older programs can
// join until then.
func NewestRules() int { return rulesAnswers }

// NewestVersion returns the highest State.Version that this program reads.
func NewestVersion() int { return VersionFirst + NewestRules() }

// Raise makes the cluster use a newer version of the rules. All nodes must know that version: an older program stops at this entry.
func Raise(rules int) Command {
	return Command{Version: commandVersion, Kind: kindRules, Rules: rules}
}

// raise carries out Raise. The version of the State rises with its rules, so an older program refuses it in a store or a snapshot.
func (s *State) raise(rules int) error {
	if rules > NewestRules() {
		return fmt.Errorf("entry %d: %w: it has rules of version %d", s.Index, ErrCannotApply, rules)
	}
	s.Rules = max(s.Rules, rules)
	s.Version = VersionFirst + s.Rules
	return nil
}

// underRules returns p without the fields that a program of the State's rules does not know.
func (s *State) underRules(p topology.Pipeline) topology.Pipeline {
	if s.Rules < 1 {
		p.Compress, p.Roles = nil, slices.Clone(p.Roles)
		for i := range p.Roles {
			p.Roles[i].Settings = nil
		}
	}
	return p
}

// CheckRules returns a Refusal if the log would drop a part of p that must not be lost without a word: compress: off may protect secrets.
func (s *State) CheckRules(p topology.Pipeline) error {
	if s.Rules < 1 && len(p.Compress) > 0 {
		return Refusal(fmt.Sprintf("pipeline %s: the edge %s has compress, which older releases lack: upgrade all nodes first",
			p.Name, p.Compress[0].Edge))
	}
	return nil
}

// NeedsBacklog reports whether limits are higher than releases before 0.4.0 allow. A file with only max: 10000 has the default in Bytes.
func NeedsBacklog(limits topology.Jobs) bool {
	onlyMax := limits.Max == JobsMaxUnset && limits.Bytes == BacklogBytesDefault
	return limits.Max > JobsMaxUnset || limits.Bytes > acceptBytesMax && !onlyMax
}

// StopEntry returns what a watcher gets whose program does not know the rules of s. The watcher ends, and says that it needs a newer
// program. It would retry an error for ever, and store a State that it cannot open again.
func StopEntry(s *State, watcherIndex uint64) *Entry {
	command, _ := json.Marshal(Raise(s.Rules)) // it has only numbers and a text
	return &Entry{Index: max(s.Index, watcherIndex+1), Term: s.Term, Command: command}
}
