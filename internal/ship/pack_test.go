package ship

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"weir/internal/base/glob"
)

func TestPackSelectsMatchingFiles(t *testing.T) {
	odd := fileTree{"a b": "1", "данные/模型.bin": "2", "empty": "", "-n": "3", "new\nline": "4", "caf\xe9": "5", "a[1]*{x,y}": "6", "a..b": "7",
		"same": "1", "nothing": "/", strings.Repeat("n", maxPathElementBytes): "8", `back\slash`: "9"}
	var quoted []string
	for name := range odd {
		quoted = append(quoted, glob.Quote(name))
	}
	for name, c := range map[string]struct {
		has      fileTree
		patterns []string
		want     fileTree
	}{
		"nothing":   {fileTree{"a": "1"}, nil, fileTree{}},
		"odd names": {odd, quoted, odd},
		"names":     {fileTree{"run": "#!", "a": "1", "b": "2"}, []string{"./run", "a", "a"}, fileTree{"run": "#!", "a": "1"}},
		"glob":      {fileTree{"lib/a": "1", "lib/d/b": "2", "lib/.env": "3", "c": ""}, []string{"lib/**"}, fileTree{"lib/a": "1", "lib/d/b": "2"}},
		"directory": {fileTree{"lib/a": "1", "lib/.b": "2", "lib-c": ""}, []string{"lib/"}, fileTree{"lib/a": "1", "lib/.b": "2"}},
		"link":      {fileTree{"bin/run": "->../v2/run", "v2/run": "#!", "v2/b": ""}, []string{"bin"}, fileTree{"bin/run": "->../v2/run", "v2/run": "#!"}},
		"chain":     {fileTree{"a": "->b", "b": "->$DIR/c", "c": "1"}, []string{"a"}, fileTree{"a": "->c", "c": "1"}},
		"by a link": {fileTree{"now": "->v2", "v2/a": "1", "v2/b": ""}, []string{"now/a"}, fileTree{"now": "->v2", "v2/a": "1"}},
		"cycle":     {fileTree{"d/self": "->.", "d/a": "1"}, []string{"d"}, fileTree{"d/self": "->.", "d/a": "1"}},
	} {
		t.Run(name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "{a,b} [x]")
			must(t, os.Symlink(c.has.write(t), dir))
			b, err := PackWithNames(dir, c.patterns, nil, nil)
			must(t, err)
			s := newTestCluster(t).add("a", Config{})
			s.Offer(b)
			fetchAndCheck(t, s, b, c.want)
		})
	}
}

func TestPackRejectsInvalidInput(t *testing.T) {
	dir := filepath.Join(fileTree{"secret": "", "p/a": "", "p/out": "->../secret", "p/up": "->..", "p/lib/out": "->$DIR/secret",
		"p/lost": "->none", "p/loop": "->loop"}.write(t), "p")
	must(t, syscall.Mkfifo(filepath.Join(dir, "fifo"), 0o600))
	for pattern, want := range map[string]string{
		"../secret": "a name with ..", "lib/../a": "a name with ..", "{a,..}/secret": "a name with ..", `\.\./secret`: "a name with ..",
		dir + "/a": "must be relative", "out": "leads out", "up/secret": "leads out", "lib": `"lib/out": it is a link that leads out`,
		"lost": "leads to no file", "loop": "leads to no file", "fifo": "a pipe", "*.py": "matches it", "{a,b}": `"b": no file`,
		"": "empty", "[a": "bracket", strings.Repeat("n", 256): "longer than 255", strings.Repeat("n/", 513): "longer than 1024",
	} {
		_, err := PackWithNames(dir, []string{pattern}, nil, nil)
		wantRejection(t, err, want)
	}
}

func TestHashDependsOnlyOnContent(t *testing.T) {
	files := fileTree{"a": "1", "d/b": "#!"}
	b := files.pack(t)
	if again := files.pack(t); again.Hash != b.Hash {
		t.Error("equal files in another directory have another hash")
	}
	must(t, os.Chmod(filepath.Join(b.dir, "a"), 0o755))
	if other, _ := PackWithNames(b.dir, []string{"."}, nil, nil); other.Hash == b.Hash {
		t.Error("the executable bit is not in the hash")
	}
}

func TestBadManifestsWriteNothing(t *testing.T) {
	file := func(name string) manifestEntry {
		return manifestEntry{kind: kindFile, name: name, hash: hashBytes(nil)}
	}
	link := func(name, target string) manifestEntry {
		return manifestEntry{kind: kindSymlink, name: name, target: target}
	}
	var many []manifestEntry
	for i := range maxEntries + 1 {
		many = append(many, manifestEntry{kind: kindDir, name: fmt.Sprint(i)})
	}
	base := t.TempDir()
	s := New(Config{Dir: filepath.Join(base, "cache")})
	for want, lists := range map[string][][]manifestEntry{
		"a name with ..":   {{file("../x")}, {{kind: kindDir, name: "d"}, file("d/../../x")}},
		"must be relative": {{file(base + "/x")}},
		"more than 65536":  {many},
		"invalid entry": {
			{link("l", "..")}, {link("l", base)}, {link("l", "l")}, {link("l", "."), file("l/x")}, {file("a"), file("a")}, {file("d/a")},
			{file("")}, {file(".")}, {file("./a")}, {{kind: "p", name: "a"}}, {{kind: kindFile, name: "a", hash: "../lock"}},
			{{kind: kindFile, name: "a", hash: hashBytes(nil), size: -1}}, {file("a"), {kind: kindFile, name: "b", hash: hashBytes(nil), size: 1}},
		},
	} {
		for _, entries := range lists {
			var sent bytes.Buffer
			must(t, (&manifest{encoded: encodeManifest(entries)}).writeTo(&sent))
			_, _, err := s.Import(t.Context(), &sent)
			wantRejection(t, err, want)
		}
	}
	_, _, err := s.Fetch(t.Context(), "../x")
	wantRejection(t, err, "not the hash")
	fileTree{}.check(t, base)
}

func TestPackWarnsOfHiddenEntries(t *testing.T) {
	dir := fileTree{"lib/a.js": "", "lib/.gen/b.js": "", "lib/d/.c": "", "lib/e.py": "", "now": "->lib", ".env": "",
		"app/a": "", "app/.gen": "", "app/.git/HEAD": ""}.write(t)
	for patterns, want := range map[string]string{
		"lib/**":          `"lib/.gen": if the programs need them, add files: [lib]`,
		"now/**/*.js":     `"now/.gen/b.js": if the programs need them, add files: [now]`,
		"*":               "",
		"app/*":           `"app/.gen": if the programs need them, name them under files`,
		"lib/** lib/.gen": "",
		"now/** lib":      "",
		"**/*.py":         "",
		"lib/ .":          "",
	} {
		b, err := PackWithNames(dir, strings.Fields(patterns), nil, nil)
		must(t, err)
		if _, got, _ := strings.Cut(strings.Join(b.Warnings, "\n"), "such as "); got != want {
			t.Errorf("%s: got %q, want %q", patterns, b.Warnings, want)
		}
	}
}
