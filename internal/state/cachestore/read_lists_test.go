package cachestore

import (
	"testing"

	"weir/internal/responsecache/readlist"
)

// unchangedFiles is a ReadJudge for which every file exists, is as it was read, and is not declared.
type unchangedFiles struct{}

func (unchangedFiles) IsDeclared(string, readlist.Key, bool) bool { return false }
func (unchangedFiles) Exists(readlist.Key) bool                   { return true }

// Ask finds other names in every directory.
func (unchangedFiles) Ask(_ string, key readlist.Key, old readlist.Fact) readlist.Fact {
	if kind, _ := key.Split(); kind == readlist.Listing {
		old.Digest = "at the end"
	}
	return old
}

func TestSettleTellsCachesFromEdits(t *testing.T) {
	type run struct {
		isCertain bool
		write     readlist.Write
		wasKilled bool
	}
	const modified, writable, afterRead = readlist.Modified, readlist.Writable, readlist.AfterRead
	for _, c := range []struct {
		name          string
		runs          []run // in each, the file is opened
		counts, warns bool  // after the last
	}{
		{name: "only read", runs: []run{{}}, counts: true},
		{name: "log", runs: []run{{write: modified}}},
		{name: "database that was only queried", runs: []run{{write: writable}}, counts: true},
		{name: "database that a later run fills", runs: []run{{write: writable}, {write: modified}}},
		{name: "cache with one run of only hits", runs: []run{{write: modified}, {}, {write: modified | afterRead}}},
		{name: "cache of a function", runs: []run{{isCertain: true}, {isCertain: true, write: modified | writable | afterRead}}},
		{name: "edited while a function ran", runs: []run{{isCertain: true, write: modified | afterRead}, {isCertain: true, write: modified | afterRead}}, counts: true},
		{name: "edited in later runs", runs: []run{{}, {write: modified | afterRead}, {write: modified | afterRead}}, counts: true},
		{name: "edit or cache", runs: []run{{write: modified | afterRead}}, warns: true},
		{name: "saved during a killed run", runs: []run{{write: modified | afterRead, wasKilled: true}}, counts: true},
		{name: "log of a killed run", runs: []run{{write: modified, wasKilled: true}}},
		{name: "cache of a killed run", runs: []run{{write: modified | afterRead, wasKilled: true}, {write: modified | afterRead}}},
		{name: "read by a library", runs: []run{{write: readlist.Passed}, {write: readlist.Passed | modified | afterRead}}, counts: true},
		{name: "written by a library", runs: []run{{write: readlist.Passed | modified}}},
	} {
		lists, err := LoadReadLists(t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		key, namespace, warned := readlist.KeyOf(readlist.File, "f"), Namespace{1}, false
		lists.Roles["work"] = RoleReads{Namespace: namespace}
		for _, r := range c.runs {
			report := readlist.Report{Facts: readlist.Set{key: {Digest: "1", IsCertain: r.isCertain}}}
			if r.write != 0 {
				report.Writes = map[readlist.Key]readlist.Write{key: r.write}
			}
			lists.apply("work", report)
			warned = len(lists.Settle(unchangedFiles{}, r.wasKilled)) > 0
		}
		forResults, forResponses := len(lists.Roles["work"].Results) > 0, len(lists.Namespaces[namespace]) > 0
		if forResults != c.counts || forResponses != c.counts || warned != c.warns {
			t.Errorf("%s: counts for results: %t, for responses: %t, warning: %t; want %t and %t", c.name, forResults, forResponses, warned, c.counts, c.warns)
		}
	}
}

func TestSettleTellsOutputFromNewFiles(t *testing.T) {
	const own, unknown = readlist.Modified | readlist.Writable, readlist.Modified
	for _, c := range []struct {
		name                string
		isPython, wasKilled bool
		write               readlist.Write // of models/new
		listing, presence   string         // the digests afterwards
		warns               bool
	}{
		{name: "nothing written", isPython: true, listing: "as asked", presence: "as asked"},
		{name: "written by the function", isPython: true, write: own, listing: "at the end"},
		{name: "added by another process", isPython: true, write: unknown, listing: "as asked", warns: true},
		{name: "perhaps written by the program", write: unknown, listing: "at the end"},
		{name: "added during a killed run", wasKilled: true, write: unknown, listing: "as asked", presence: "as asked"},
	} {
		lists, err := LoadReadLists(t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		listing, presence := readlist.KeyOf(readlist.Listing, "models"), readlist.KeyOf(readlist.Presence, "models/new")
		fact := readlist.Fact{Digest: "as asked", IsCertain: c.isPython}
		lists.Roles["work"] = RoleReads{Reported: readlist.Set{listing: fact, presence: fact}}
		if c.write != 0 {
			lists.Writes[readlist.KeyOf(readlist.File, "models/new")] = c.write
		}
		warned := len(lists.Settle(unchangedFiles{}, c.wasKilled)) > 0
		if got := lists.Roles["work"].Results; got[listing].Digest != c.listing || got[presence].Digest != c.presence || warned != c.warns {
			t.Errorf("%s: got %v and a warning: %t; want %q, %q and %t", c.name, got, warned, c.listing, c.presence, c.warns)
		}
	}
}
