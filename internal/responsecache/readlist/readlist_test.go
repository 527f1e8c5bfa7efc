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
	first, second := source.Answers(key), source.Answers(key)
	if first[key] == second[key] || len(first.ChangedIn(source.Compare(first))) > 0 {
		t.Errorf("got %v and %v, want two digests that each match the value", first, second)
	}
}

// The digest of a module must be the same for every installer, and must differ for other files under the same version.
func TestImportDigest(t *testing.T) {
	const record = "yaml/a.py,sha256=a,1\nyaml/b.py,sha256=b,1\n"
	digestOf := func(record string) string {
		source := Source{Dir: t.TempDir()}
		write(t, source.Path("site/PyYAML-6.0.dist-info/RECORD"), record)
		return source.Ask(KeyOf(Import, "yaml"), Fact{Stamp: "site"}).Digest
	}
	for other, isSame := range map[string]bool{
		"yaml/b.py,sha256=b,1\r\nyaml/a.py,sha256=a,1\r\n":                  true,
		record + "yaml/__pycache__/a.pyc,,\n../../../bin/tool,sha256=c,1\n": true,
		record + "PyYAML-6.0.dist-info/INSTALLER,sha256=d,1\n":              true,
		"yaml/a.py,sha256=a,1\nyaml/b.py,sha256=changed,1\n":                false,
	} {
		if got, want := digestOf(other), digestOf(record); got == "" || (got == want) != isSame {
			t.Errorf("%q: got the digests %q and %q, want them equal: %t", other, got, want, isSame)
		}
	}
}

// Whatever a distribution lists, the next run finds the same answer, also for the question that release 0.12.0 has stored.
func FuzzImportedModule(f *testing.F) {
	f.Add("yaml/__init__.py,sha256=x,1\r\n../../bin/tool,,\n_yaml.cpython-311.so,,")
	dir := f.TempDir()
	f.Fuzz(func(t *testing.T, record string) {
		source, key := Source{Dir: dir}, KeyOf(Import, "first")
		write(t, source.Path("site/PyYAML-6.0.dist-info/RECORD"), "first.py,,\n"+record)
		facts := Set{key: source.Ask(key, Fact{Stamp: "site"}), KeyOf(Package, "site/pyyaml"): {Digest: "6.0"}}
		now := Source{Dir: dir, SearchPath: func() []string { return []string{"empty", "site"} }}.Compare(facts)
		if len(now) != 2 || len(facts.ChangedIn(now)) > 0 {
			t.Errorf("got %v and then %v, want the same two answers", facts, now)
		}
	})
}
