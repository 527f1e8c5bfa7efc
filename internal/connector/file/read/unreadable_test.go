package read

import (
	"errors"
	"os"
	"strings"
	"testing"
	"unicode/utf8"

	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/stream"
)

// Files that cannot be opened are counted, and the others are read. A later run reads only those that have been fixed.
func TestUnreadableFiles(t *testing.T) {
	for _, cfg := range []text.Config{{}, {Block: true}, {Files: true}} {
		dir := t.TempDir()
		taptest.WriteFile(t, dir, "a.txt", "a")
		taptest.WriteFile(t, dir, "e.txt", "e")
		var last *filesTap
		r := fakeRunner{t: t, newTap: func() (stream.Tap, error) {
			last = taptest.Must(NewGlobTap([]string{dir + "/*.txt"}, cfg)).(*filesTap)
			return last, nil
		}}
		run := func(want string, unreadable int) {
			t.Helper()
			got := strings.Join(r.run(-1, false), " ")
			if n, first := last.Unreadable(last.Partition); got != want || n != unreadable {
				t.Errorf("read %q without %d (%s), want %q without %d", got, n, first, want, unreadable)
			}
		}
		r.must(errors.Join(os.Symlink("target", dir+"/b.txt"), os.Symlink("c.txt", dir+"/c.txt"), os.Mkdir(dir+"/d.txt", 0o700)))
		run("a e", 2) // The directory is not input.
		run("", 2)
		taptest.WriteFile(t, dir, "target", "b")
		r.must(errors.Join(os.Remove(dir+"/c.txt"), os.Remove(dir+"/d.txt")))
		run("b", 0)
		r.must(os.Rename(dir+"/target", dir+"/away"))
		taptest.WriteFile(t, dir, "f.txt", "f")
		run("f", 1)
		r.must(os.Rename(dir+"/away", dir+"/target"))
		run("", 0)
	}
}

func TestFileVanishesWhileOthersAreRead(t *testing.T) {
	for _, cfg := range []text.Config{{}, {Files: true}} {
		dir := t.TempDir()
		for _, name := range []string{"a", "b", "c", "d"} {
			taptest.WriteFile(t, dir, name, name)
		}
		tp := taptest.Must(NewGlobTap([]string{dir + "/*"}, cfg)).(*filesTap)
		r := taptest.Must(tp.SkipHistory(nil).Open(t.Context(), tp.Partition, nil))
		removed := errors.Join(os.Remove(dir+"/b"), os.Remove(dir+"/d"))
		bodies, _, err := taptest.ReadAll(r)
		n, first := tp.Unreadable(tp.Partition)
		if got := string(taptest.JoinLines(bodies)); got != "a\nc\n" || n != 2 || first != dir+"/b: no such file or directory" || err != nil {
			t.Errorf("read %q without %d (%s): %v, %v", got, n, first, err, removed)
		}
	}
}

// A directory that cannot be listed is fixed between a kill and the next start. Its files are old, and sort before the
// position.
func TestDirectoryIsFixedAfterKill(t *testing.T) {
	dir := t.TempDir()
	taptest.WriteFile(t, dir, "old/f", "a\n")
	taptest.WriteFile(t, dir, "in/b/f", "b1\nb2\n")
	r := fakeRunner{t: t, newTap: func() (stream.Tap, error) { return NewGlobTap([]string{dir + "/in/*/*"}, text.Config{}) }}
	r.must(os.Symlink("a", dir+"/in/a"))
	got := r.run(1, true)
	r.must(errors.Join(os.Remove(dir+"/in/a"), os.Rename(dir+"/old", dir+"/in/a")))
	if got := strings.Join(append(got, r.run(-1, false)...), " "); got != "b1 b2 a" {
		t.Errorf("read %s", got)
	}
}

// Patterns keep their order across stops and kills. A run that started in path order keeps that order.
func TestOrderOfPatterns(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"a", "b1", "b2", "c"} {
		taptest.WriteFile(t, dir, name, name+"\n"+name+"\n")
	}
	const want = "c c b1 b1 b2 b2 a a"
	named := func() (stream.Tap, error) { return NewGlobTap([]string{dir + "/c", dir + "/{b*,a}"}, text.Config{}) }
	for n := 1; n < 8; n++ {
		for _, killed := range []bool{false, true} {
			r := fakeRunner{t: t, newTap: named}
			if got := strings.Join(append(r.run(n, killed), r.run(-1, false)...), " "); got != want || r.resets > 0 {
				t.Errorf("ended after %d: read %s, with %d resets", n, got, r.resets)
			}
		}
		r := fakeRunner{t: t, newTap: func() (stream.Tap, error) { return NewGlobTap([]string{dir + "/*"}, text.Config{}) }}
		got := r.run(n, true)
		r.newTap = named
		if got := strings.Join(append(got, r.run(-1, false)...), " "); got != "a a b1 b1 b2 b2 c c" || r.resets > 0 {
			t.Errorf("began by path, ended after %d: read %s, with %d resets", n, got, r.resets)
		}
	}
}

// The Raft log stores partition names as JSON, but paths may differ in any byte, even in invalid UTF-8.
func TestPathsAreBytes(t *testing.T) {
	dir := t.TempDir() + "/caf\xe9"
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Skip("the file system takes no such name:", err)
	}
	path := taptest.WriteFile(t, dir, "\xe8", "1\n")
	taptest.WriteFile(t, dir, "\xe9", "2\n")
	r := fakeRunner{t: t, newTap: func() (stream.Tap, error) { return NewGlobTap([]string{dir + "/*"}, text.Config{}) }}
	got := append(r.run(1, true), r.run(-1, false)...)
	taptest.WriteFile(t, dir, "\xe7", "3\n")
	if got := strings.Join(append(got, r.run(-1, false)...), " "); got != "1 2 3" {
		t.Errorf("read %s", got)
	}
	for _, cfg := range []text.Config{{}, {Shared: true}, {Block: true}} {
		for _, tp := range []stream.Tap{taptest.Must(NewFileTap(path, cfg)), taptest.Must(NewFollowTap(path, cfg)), taptest.Must(NewGlobTap([]string{dir + "/*"}, cfg))} {
			name := taptest.Must(tp.Partitions(t.Context()))[0]
			if !utf8.ValidString(name) {
				t.Errorf("a partition is called %q", name)
			}
			r.must(taptest.Must(tp.Open(t.Context(), name, nil)).Close())
		}
	}
}

// A run that an earlier release started is found by its partition name, so that name must not change.
func TestPartitionOfADirectoryWithBraces(t *testing.T) {
	names, err := taptest.Must(NewGlobTap([]string{`/in\{a,b}/x\\{c,d}`}, text.Config{})).Partitions(t.Context())
	if got := strings.Join(names, " "); got != `/in{a,b}/x\\{c,d}` || err != nil {
		t.Errorf("got %s, %v", got, err)
	}
}
