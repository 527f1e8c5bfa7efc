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

func TestPackSelects(t *testing.T) {
	odd := tree{"a b": "1", "данные/模型.bin": "2", "empty": "", "-n": "3", "new\nline": "4", "caf\xe9": "5", "a[1]*{x,y}": "6", "a..b": "7",
		"same": "1", "nothing": "/", strings.Repeat("n", partBytesMax): "8", `back\slash`: "9"}
	var quoted []string
	for name := range odd {
		quoted = append(quoted, glob.Quote(name))
	}
	for name, c := range map[string]struct {
		has      tree
		patterns []string
		want     tree
	}{
		"nothing":   {tree{"a": "1"}, nil, tree{}},
		"odd names": {odd, quoted, odd},
		"names":     {tree{"run": "#!", "a": "1", "b": "2"}, []string{"./run", "a", "a"}, tree{"run": "#!", "a": "1"}},
		"glob":      {tree{"lib/a": "1", "lib/d/b": "2", "lib/.env": "3", "c": ""}, []string{"lib/**"}, tree{"lib/a": "1", "lib/d/b": "2"}},
		"directory": {tree{"lib/a": "1", "lib/.b": "2", "lib-c": ""}, []string{"lib/"}, tree{"lib/a": "1", "lib/.b": "2"}},
		"link":      {tree{"bin/run": "->../v2/run", "v2/run": "#!", "v2/b": ""}, []string{"bin"}, tree{"bin/run": "->../v2/run", "v2/run": "#!"}},
		"chain":     {tree{"a": "->b", "b": "->$DIR/c", "c": "1"}, []string{"a"}, tree{"a": "->c", "c": "1"}},
		"by a link": {tree{"now": "->v2", "v2/a": "1", "v2/b": ""}, []string{"now/a"}, tree{"now": "->v2", "v2/a": "1"}},
		"cycle":     {tree{"d/self": "->.", "d/a": "1"}, []string{"d"}, tree{"d/self": "->.", "d/a": "1"}},
	} {
		t.Run(name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "{a,b} [x]")
			must(t, os.Symlink(c.has.write(t), dir))
			b, err := Pack(dir, c.patterns)
			must(t, err)
			s := newCluster(t).add("a", Config{})
			s.Offer(b)
			fetch(t, s, b, c.want)
		})
	}
}

func TestPackRefuses(t *testing.T) {
	dir := filepath.Join(tree{"secret": "", "p/a": "", "p/out": "->../secret", "p/up": "->..", "p/lib/out": "->$DIR/secret",
		"p/lost": "->none", "p/loop": "->loop"}.write(t), "p")
	must(t, syscall.Mkfifo(filepath.Join(dir, "fifo"), 0o600))
	for pattern, want := range map[string]string{
		"../secret": "a name with ..", "lib/../a": "a name with ..", "{a,..}/secret": "a name with ..", `\.\./secret`: "a name with ..",
		dir + "/a": "must be relative", "out": "leads out", "up/secret": "leads out", "lib": `"lib/out": it is a link that leads out`,
		"lost": "leads to no file", "loop": "leads to no file", "fifo": "a pipe", "*.py": "matches it", "{a,b}": `"b": no file`,
		"": "empty", "[a": "bracket", strings.Repeat("n", 256): "longer than 255", strings.Repeat("n/", 513): "longer than 1024",
	} {
		_, err := Pack(dir, []string{pattern})
		wantRefusal(t, err, want)
	}
}

func TestHashIsOfContentAlone(t *testing.T) {
	files := tree{"a": "1", "d/b": "#!"}
	b := files.pack(t)
	if again := files.pack(t); again.Hash != b.Hash {
		t.Error("equal files in another directory have another hash")
	}
	must(t, os.Chmod(filepath.Join(b.dir, "a"), 0o755))
	if other, _ := Pack(b.dir, []string{"."}); other.Hash == b.Hash {
		t.Error("the executable bit is not in the hash")
	}
}

func TestBadManifestsWriteNothing(t *testing.T) {
	file := func(name string) entry { return entry{kind: kindFile, name: name, hash: hashOf(nil)} }
	link := func(name, target string) entry { return entry{kind: kindLink, name: name, target: target} }
	var many []entry
	for i := range entriesMax + 1 {
		many = append(many, entry{kind: kindDir, name: fmt.Sprint(i)})
	}
	base := t.TempDir()
	s := New(Config{Dir: filepath.Join(base, "cache")})
	for want, lists := range map[string][][]entry{
		"a name with ..":   {{file("../x")}, {{kind: kindDir, name: "d"}, file("d/../../x")}},
		"must be relative": {{file(base + "/x")}},
		"more than 65536":  {many},
		"invalid entry": {
			{link("l", "..")}, {link("l", base)}, {link("l", "l")}, {link("l", "."), file("l/x")}, {file("a"), file("a")}, {file("d/a")},
			{file("")}, {file(".")}, {file("./a")}, {{kind: "p", name: "a"}}, {{kind: kindFile, name: "a", hash: "../lock"}},
			{{kind: kindFile, name: "a", hash: hashOf(nil), size: -1}}, {file("a"), {kind: kindFile, name: "b", hash: hashOf(nil), size: 1}},
		},
	} {
		for _, entries := range lists {
			var sent bytes.Buffer
			must(t, (&manifest{text: encode(entries)}).writeTo(&sent))
			_, _, err := s.Import(t.Context(), &sent)
			wantRefusal(t, err, want)
		}
	}
	_, _, err := s.Fetch(t.Context(), "../x")
	wantRefusal(t, err, "not the hash")
	tree{}.check(t, base)
}
