package cachestore

import (
	"testing"

	"weir/internal/responsecache/readlist"
)

// unchangedFiles is a ReadJudge for which every file exists, is as it was read, and is not declared.
type unchangedFiles struct{}

func (unchangedFiles) IsDeclared(string, readlist.Key, readlist.Fact) bool { return false }
func (unchangedFiles) HasChanged(readlist.Key, readlist.Fact) bool         { return false }
func (unchangedFiles) Exists(readlist.Key) bool                            { return true }

func TestSettleTellsCachesFromEdits(t *testing.T) {
	type run struct {
		isCertain bool
		write     readlist.Write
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
		{name: "cache of a function", runs: []run{{isCertain: true}, {true, modified | writable | afterRead}}},
		{name: "edited while a function ran", runs: []run{{true, modified | afterRead}, {true, modified | afterRead}}, counts: true},
		{name: "edited in later runs", runs: []run{{}, {write: modified | afterRead}, {write: modified | afterRead}}, counts: true},
		{name: "edit or cache", runs: []run{{write: modified | afterRead}}, warns: true},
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
			warned = len(lists.Settle(unchangedFiles{})) > 0
		}
		forResults, forResponses := len(lists.Roles["work"].Results) > 0, len(lists.Namespaces[namespace]) > 0
		if forResults != c.counts || forResponses != c.counts || warned != c.warns {
			t.Errorf("%s: counts for results: %t, for responses: %t, warning: %t; want %t and %t", c.name, forResults, forResponses, warned, c.counts, c.warns)
		}
	}
}
