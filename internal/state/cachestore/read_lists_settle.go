package cachestore

// This file decides which of the facts that a run has reported count. internal/worker/readwatch/DESIGN.md has the rules.

import (
	"maps"
	"path/filepath"
	"slices"

	"weir/internal/responsecache/readlist"
)

// Settle ends the latest run: it moves the reported facts that count to the results and the responses. It returns the files that
// were first read and then modified, and that it takes for output although nobody knows who has written them. A run that wasKilled
// cannot warn of those, so each is an edit instead.
func (l *ReadLists) Settle(judge ReadJudge, wasKilled bool) (assumedOutputs []readlist.Key) {
	l.addUnwatchedWrites(judge)
	assumedOutputs = l.settleDirectories(judge, wasKilled)
	isOwnWrite := func(key readlist.Key, _ readlist.Fact) bool {
		return l.Writes[key]&readlist.Modified != 0 && l.hasKnownWriter(key)
	}
	counts := make(map[readlist.Key]bool)
	for name, role := range l.Roles {
		for key := range role.Results {
			counts[key] = counts[key] || !isOwnWrite(key, readlist.Fact{})
		}
		maps.DeleteFunc(role.Reported, func(key readlist.Key, fact readlist.Fact) bool {
			write := l.Writes[key]
			isDeclared := judge.IsDeclared(name, key, fact.IsCertain || write&readlist.Passed != 0)
			mayBeOutput := write&readlist.Modified != 0 && !fact.IsCertain
			counts[key] = counts[key] || isDeclared || !mayBeOutput && !isOwnWrite(key, fact)
			return isDeclared || mayBeOutput && !(wasKilled && write&readlist.AfterRead != 0)
		})
		l.addFacts(name, &role.Results, role.Reported)
		l.AddToNamespace(name, role.Namespace, role.Reported)
		maps.DeleteFunc(role.Results, isOwnWrite)
		l.Roles[name] = RoleReads{Results: role.Results, Namespace: role.Namespace}
	}
	for _, facts := range l.Namespaces {
		maps.DeleteFunc(facts, isOwnWrite)
	}
	if len(l.Writes) > 0 {
		maps.DeleteFunc(l.Outputs, func(key readlist.Key, _ bool) bool { return !judge.Exists(key) })
	}
	for _, key := range slices.Sorted(maps.Keys(l.Writes)) {
		isWritable := l.Writes[key]&readlist.Writable != 0
		isNoOutput := l.Writes[key] == readlist.Passed || counts[key] && !isWritable
		if l.Outputs[key] || isNoOutput || len(l.Outputs) >= readlist.MaxFacts || !judge.Exists(key) {
			continue
		}
		if l.Outputs[key] = true; l.Writes[key]&readlist.AfterRead != 0 && !isWritable && !wasKilled {
			assumedOutputs = append(assumedOutputs, key)
		}
	}
	clear(l.Writes)
	return assumedOutputs
}

// hasKnownWriter reports whether a write to a file is that of a program, and not the user's.
func (l *ReadLists) hasKnownWriter(key readlist.Key) bool {
	return l.Writes[key]&readlist.Writable != 0 || l.Outputs[key]
}

// addUnwatchedWrites finds the writes that the watcher does not see: those outside its folder, and those through a mapping.
func (l *ReadLists) addUnwatchedWrites(judge ReadJudge) {
	for name, role := range l.Roles {
		for key, fact := range role.Reported {
			if l.Writes[key] == 0 || l.Writes[key]&readlist.Modified != 0 {
				continue
			}
			if now := judge.Ask(name, key, fact); now.Digest != "" && now.Digest != fact.Digest {
				l.Writes[key] |= readlist.Modified | readlist.AfterRead
			}
		}
	}
}

// settleDirectories keeps what the programs have written from changing a listing or a miss. It returns the misses of Python functions
// that it drops although nobody knows who has created the file.
func (l *ReadLists) settleDirectories(judge ReadJudge, wasKilled bool) (assumedOutputs []readlist.Key) {
	// These have the paths at or below which a file was modified, by a program or by anybody else.
	byProgram, byUnknown := make(map[string]bool), make(map[string]bool)
	for key, write := range l.Writes {
		if write&readlist.Modified == 0 {
			continue
		}
		written := byUnknown
		if l.hasKnownWriter(key) {
			written = byProgram
		}
		for _, path := key.Split(); !written[path]; path = filepath.Dir(path) {
			written[path] = true
		}
	}
	for name, role := range l.Roles {
		for _, facts := range []readlist.Set{role.Reported, role.Results, l.Namespaces[role.Namespace]} {
			for key, fact := range facts {
				kind, path := key.Split()
				// Only Python reports its writes. Any other role may be the unknown writer itself.
				mayBeOwn := byProgram[path] && !byUnknown[path] || byUnknown[path] && !fact.IsCertain
				switch {
				case kind == readlist.Presence && (byProgram[path] || byUnknown[path] && !wasKilled):
					delete(facts, key)
					if !byProgram[path] && fact.IsCertain && !slices.Contains(assumedOutputs, key) {
						assumedOutputs = append(assumedOutputs, key)
					}
				case fact.Digest == readlist.Unanswered, kind == readlist.Listing && mayBeOwn && !wasKilled:
					if facts[key] = judge.Ask(name, key, fact); facts[key].Digest == "" {
						delete(facts, key)
					}
				}
			}
		}
	}
	slices.Sort(assumedOutputs)
	return assumedOutputs
}
