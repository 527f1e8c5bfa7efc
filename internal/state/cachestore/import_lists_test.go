package cachestore

import (
	"encoding/json"
	"fmt"
	"maps"
	"sync"
	"testing"

	"weir/internal/responsecache"
	"weir/internal/responsecache/importlist"
)

// listsOfRun returns the lists of a run whose role work has imported a.py, and has older responses too.
func listsOfRun() *ImportLists {
	list := ImportList{Modules: responsecache.Digests{"a.py": "1"}, NeedsLoad: true}
	return &ImportLists{
		Roles:      map[string]RoleImports{"work": {Namespace: Namespace{1}, Fingerprints: []Namespace{{2}}}},
		Namespaces: map[Namespace]NamespaceImports{{1}: {ImportList: list}},
	}
}

func TestReportsExtendOnlyTheListOfTheirCode(t *testing.T) {
	module := func(path, digest string) importlist.Module { return importlist.Module{Path: path, Digest: digest} }
	late := module("late.py", "1")
	for name, tc := range map[string]struct {
		report      importlist.Report
		want        importlist.Reply
		wantModules responsecache.Digests
	}{
		"a late import": {
			importlist.Report{Modules: []importlist.Module{module("a.py", "1"), late}, Fingerprint: [16]byte{2}, IsLoaded: true},
			importlist.Reply{}, responsecache.Digests{"a.py": "1", "late.py": "1"},
		},
		"an edited module": {
			importlist.Report{Modules: []importlist.Module{module("a.py", "2"), late}},
			importlist.Reply{Conflict: "a.py", NeedsLoad: true}, responsecache.Digests{"a.py": "1"},
		},
		"another fingerprint": {
			importlist.Report{Modules: []importlist.Module{late}, Fingerprint: [16]byte{3}},
			importlist.Reply{Conflict: "its script or files"}, responsecache.Digests{"a.py": "1"},
		},
		"a namespace after an edit": {
			importlist.Report{Modules: []importlist.Module{module("a.py", "2"), late}, Fingerprint: [16]byte{3}, Namespace: [16]byte{4}},
			importlist.Reply{}, responsecache.Digests{"a.py": "1"},
		},
	} {
		lists := listsOfRun()
		expect(t, name, lists.apply("work", tc.report), tc.want)
		if got := lists.Namespaces[Namespace{1}].Modules; !maps.Equal(got, tc.wantModules) {
			t.Errorf("%s: the list is %v, want %v", name, got, tc.wantModules)
		}
	}
}

func TestConcurrentUpdatesLoseNoModule(t *testing.T) {
	const writers = 8
	dir := t.TempDir()
	expect(t, "the first update", UpdateImportLists(dir, func(lists *ImportLists) { *lists = *listsOfRun() }), nil)
	var group sync.WaitGroup
	for i := range writers {
		report := importlist.Report{Modules: []importlist.Module{{Path: fmt.Sprint(i), Digest: "1"}}}
		group.Go(func() {
			if err := UpdateImportLists(dir, func(lists *ImportLists) { lists.apply("work", report) }); err != nil {
				t.Error(err)
			}
		})
	}
	group.Wait()
	lists, err := LoadImportLists(dir)
	expect(t, "the error", err, nil)
	expect(t, "the modules", len(lists.Roles["work"].Modules), writers)
}

// No report may change the digest with which a module is listed.
func FuzzImportReport(f *testing.F) {
	f.Add(`{"modules":[{"path":"a.py","digest":"2"}],"is_loaded":true}`)
	f.Add(`{"modules":[{"path":"a.py"},{}],"namespace":[1]}`)
	f.Fuzz(func(t *testing.T, text string) {
		var report importlist.Report
		if lists := listsOfRun(); json.Unmarshal([]byte(text), &report) == nil {
			lists.apply("work", report)
			expect(t, "the digest of a.py", lists.Namespaces[Namespace{1}].Modules["a.py"], "1")
		}
	})
}
