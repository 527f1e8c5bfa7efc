package cachestore

// This file stores what the roles of a run have read. internal/worker/readwatch/DESIGN.md has the rules.

import (
	"cmp"
	"fmt"

	"weir/internal/responsecache/readlist"
)

const readsFileName = "reads.json"

// ReadLists records the facts on which the results and the stored responses in the data directory of a run depend.
type ReadLists struct {
	Roles      map[string]RoleReads       `json:"roles,omitempty"`
	Namespaces map[Namespace]readlist.Set `json:"namespaces,omitempty"`
	// Writes has those of the latest run, until Settle.
	Writes map[readlist.Key]readlist.Write `json:"writes,omitempty"`
	// Outputs has the files that the programs are known to write. It outlasts a start over, which may only read a cache.
	Outputs map[readlist.Key]bool `json:"outputs,omitempty"`
	// Gap says why some facts are missing, or is "". IsGapReported is set once the user knows.
	Gap           string `json:"gap,omitempty"`
	IsGapReported bool   `json:"is_gap_reported,omitempty"`
}

// RoleReads has the facts of one role.
type RoleReads struct {
	Results readlist.Set `json:"results,omitempty"`
	// Reported has those of the latest run, until Settle. Namespace has the responses of that run, and is zero without remember.
	Reported  readlist.Set `json:"reported,omitempty"`
	Namespace Namespace    `json:"namespace,omitzero"`
}

// A ReadJudge knows what Settle cannot see in the lists.
type ReadJudge interface {
	// IsDeclared reports whether a file counts for another reason, which explains that it was opened. isRolesOwn is set if the role's
	// own process has named it.
	IsDeclared(role string, key readlist.Key, isRolesOwn bool) bool
	// Ask returns the present answer to a question of a role, as readlist.Source.Ask does.
	Ask(role string, key readlist.Key, old readlist.Fact) readlist.Fact
	Exists(readlist.Key) bool
}

// apply adds the report of a node. It performs no I/O.
func (l *ReadLists) apply(roleName string, report readlist.Report) {
	role, isTracked := l.Roles[roleName]
	if !isTracked {
		return
	}
	l.addFacts(roleName, &role.Reported, report.Facts)
	l.Roles[roleName] = role
	for key, write := range report.Writes {
		l.Writes[key] |= write
	}
	if report.Gap != "" {
		l.Gap = cmp.Or(l.Gap, fmt.Sprintf("role %s reads, because %s", roleName, report.Gap))
	}
}

func (l *ReadLists) addFacts(role string, set *readlist.Set, facts readlist.Set) {
	if !set.Add(facts) {
		l.Gap = cmp.Or(l.Gap, fmt.Sprintf("role %s reads, because it has used more than %d files", role, readlist.MaxFacts))
	}
}

// AddToNamespace makes the responses that a role has stored in a namespace depend on further facts.
func (l *ReadLists) AddToNamespace(role string, namespace Namespace, facts readlist.Set) {
	if set := l.Namespaces[namespace]; len(facts) > 0 && namespace != (Namespace{}) {
		l.addFacts(role, &set, facts)
		l.Namespaces[namespace] = set
	}
}

// LoadReadLists reads the lists of the store in dir, which are empty if there are none. It needs no lock.
func LoadReadLists(dir string) (*ReadLists, error) {
	lists := &ReadLists{Roles: make(map[string]RoleReads), Namespaces: make(map[Namespace]readlist.Set),
		Writes: make(map[readlist.Key]readlist.Write), Outputs: make(map[readlist.Key]bool)}
	return lists, loadJSON(dir, readsFileName, lists)
}

// UpdateReadLists durably applies a change to the lists of the store in dir. Several processes may call it concurrently.
func UpdateReadLists(dir string, change func(*ReadLists)) error {
	return updateLists(dir, readsFileName, LoadReadLists, change)
}
