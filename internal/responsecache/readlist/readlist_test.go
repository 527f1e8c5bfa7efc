package readlist

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

func write(t testing.TB, path, text string) {
	t.Helper()
	_ = os.MkdirAll(filepath.Dir(path), 0o700) // WriteFile reports a failure.
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestCompareReadsOnlyFilesWithAnotherStamp(t *testing.T) {
	source, key := Source{Dir: t.TempDir()}, KeyOf(File, "model")
	path := source.Path("model")
	write(t, path, "old")
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	unread := Set{key: {Digest: "0", Stamp: stampOf(info)}}
	if changed := unread.ChangedIn(source.Compare(unread)); len(changed) > 0 {
		t.Errorf("a file with the same stamp was hashed: got the changes %q", changed)
	}
	recorded := Set{key: HashFile(path, info)}
	if err := os.Chtimes(path, time.Time{}, time.Unix(1, 0)); err != nil {
		t.Fatal(err)
	}
	if changed := recorded.ChangedIn(source.Compare(recorded)); len(changed) > 0 || recorded[key].Stamp == stampOf(info) {
		t.Errorf("after a touch: got the changes %q and %v, want none and a new stamp", changed, recorded)
	}
	write(t, path, "new")
	if changed := recorded.ChangedIn(source.Compare(recorded)); len(changed) != 1 {
		t.Errorf("after an edit: got the changes %q, want %q", changed, key)
	}
}

func TestVariablesAreSalted(t *testing.T) {
	key := KeyOf(Variable, "MODE")
	source := Source{LookUp: func(Key) (string, bool) { return "fast", true }}
	first, second := source.Variables(key), source.Variables(key)
	if first[key] == second[key] || len(first.ChangedIn(source.Compare(first))) > 0 {
		t.Errorf("got %v and %v, want two digests that each match the value", first, second)
	}
}

// Whatever a distribution lists, the facts about it are those that the next run finds.
func FuzzPackagesByModule(f *testing.F) {
	f.Add("yaml/__init__.py,sha256=x,1\r\n../../bin/tool,,\n_yaml.cpython-311.so,,")
	source := Source{Dir: f.TempDir()}
	f.Fuzz(func(t *testing.T, record string) {
		write(t, source.Path("site/PyYAML-6.0.dist-info/RECORD"), "first.py,,\n"+record)
		facts := source.PackagesByModule("site")["first"]
		if got := source.Compare(facts)[KeyOf(Package, "site/pyyaml")]; got.Digest != "6.0" || len(facts) != 1 {
			t.Errorf("got %v and then %v, want version 6.0 of pyyaml", facts, got)
		}
	})
}
