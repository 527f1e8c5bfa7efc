package read

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/internal/tier"
	"weir/stream"
)

// The changes to the files between two starts decide whether the second one resumes or resets. Initially there are the
// files a, b and c with three lines each, of which a given number were acked.
func TestResumeOrResetAfterFileChanges(t *testing.T) {
	tier.Slow(t)
	for _, tc := range []struct {
		name, path string
		acked      int
		change     string
		want       string // the remaining records, or "reset: " and the reason
	}{
		{"nothing", "a", 2, "", "a3"},
		{"all read", "a", 3, "", ""},
		{"it grew", "a", 2, "append a a4/", "a3 a4"},
		{"it grew behind its end", "a", 3, "append a a4/", "a4"},
		{"replaced by a shorter", "a", 2, "write a x/", "reset: DIR/a has 2 bytes, but 6 were read before: it was replaced"},
		{"replaced by as long", "a", 2, "write a x1/x2/x3/", "reset: DIR/a was replaced after 6 bytes of it were read"},
		{"replaced by the same", "a", 2, "remove a;write a a1/a2/x3/", "x3"},
		{"gone", "a", 2, "remove a", "reset: DIR/a is gone, and 6 bytes of it were read before"},
		{"nothing read yet", "a", 0, "write a x/", "x"},
		{"first: nothing", "a", 1, "", "a2 a3"},
		{"first: it grew", "a", 1, "append a a4/", "a2 a3 a4"},
		{"first: a copy of the same", "a", 1, "remove a;write a a1/a2/a3/", "a2 a3"},
		{"first: replaced by one with the same first line", "a", 1, "write a a1/x2/x3/", "reset: DIR/a was replaced after 3 bytes of it were read"},
		{"first: replaced by one that is its start", "a", 1, "write a a1/a2/", "reset: DIR/a was replaced after 3 bytes of it were read"},

		{"glob: nothing", "[abc]", 4, "", "b2 b3 c1 c2 c3"},
		{"glob: a finished one is gone", "[abc]", 4, "remove a", "b2 b3 c1 c2 c3"},
		{"glob: the finished one at the mark is gone", "[abc]", 3, "remove a", "b1 b2 b3 c1 c2 c3"},
		{"glob: all at the end", "[abc]", 9, "", ""},
		{"glob: all gone but the first", "[abc]", 9, "remove b;remove c", ""},
		{"glob: one that was not begun is gone", "[abc]", 4, "remove c", "b2 b3"},
		{"glob: the one that is read is gone", "[abc]", 4, "remove b", "reset: DIR/b is gone, and 3 bytes of it were read before"},
		{"glob: the one that is read is another", "[abc]", 4, "write b x1/x2/x3/", "reset: DIR/b was replaced after 3 bytes of it were read"},
		{"glob: a new one behind", "[abcd]*", 4, "write bb new/;write d new/", "b2 b3 new c1 c2 c3 new"},
		{"glob: a new one before", "[abc]*", 4, "write aa new/", "reset: DIR/aa was added or changed after later files were started"},
		{"glob: one is renamed to before", "[abc]*", 4, "rename c aa", "reset: DIR/aa was added or changed after later files were started"},
		{"glob: a link before", "[abc]*", 4, "link c aa", "reset: DIR/aa was added or changed after later files were started"},
		{"glob: a finished one grew", "[abc]", 4, "append a a4/", "reset: DIR/a was added or changed after later files were started"},
		{"glob: the one that is read grew", "[abc]", 4, "append b b4/", "b2 b3 b4 c1 c2 c3"},
		{"glob, first: nothing", "[abc]", 1, "", "a2 a3 b1 b2 b3 c1 c2 c3"},
		{"glob, first: it grew", "[abc]", 1, "append a a4/", "a2 a3 a4 b1 b2 b3 c1 c2 c3"},
		{"glob, first: a new one behind", "[abcd]*", 1, "write bb new/", "reset: DIR/bb was added or changed since the files were listed"},
		{"glob, first: one behind is another", "[abc]", 1, "write c x/", "reset: DIR/c was added or changed since the files were listed"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			dir := t.TempDir()
			for _, f := range []string{"a", "b", "c"} {
				taptest.WriteFile(t, dir, f, fmt.Sprintf("%[1]s1\n%[1]s2\n%[1]s3\n", f))
			}
			made := fileTapFactory(dir + "/" + tc.path)
			if strings.Contains(tc.path, "[") {
				made = globTapFactory(dir + "/" + tc.path)
			}
			tp, err := made(text.Config{})
			if err != nil {
				t.Fatal(err)
			}
			at := taptest.PositionAfter(t, tp, tc.acked)
			if tc.change != "" {
				taptest.ChangeFiles(t, dir, tc.change)
			}
			got := ""
			r, err := taptest.Open(t, tp, at)
			if err == nil {
				var bodies [][]byte
				bodies, _, err = taptest.ReadAll(r)
				got = strings.Join(strings.Fields(string(taptest.JoinLines(bodies))), " ")
			}
			if errors.Is(err, stream.ErrReset) {
				got, err = "reset: "+err.Error(), nil
			}
			if want := strings.ReplaceAll(tc.want, "DIR", dir); got != want || err != nil {
				t.Errorf("got %q, %v\nwant %q", got, err, want)
			}
		})
	}
}

// A position detects any change in the 4 to 8 KiB before it, and none after it. The exception is the first position,
// which also covers the head of the file.
func TestPositionChecksumDetectsChanges(t *testing.T) {
	content := []byte(strings.Repeat("0123456789abcde\n", 5000)) // 80 KB
	dir := t.TempDir()
	for _, records := range []int{1, 100, 255, 256, 257, 1000} {
		tp, err := NewFileTap(taptest.WriteFile(t, dir, "f", string(content)), text.Config{})
		if err != nil {
			t.Fatal(err)
		}
		at := taptest.PositionAfter(t, tp, records)
		end := records * 16
		for _, tc := range []struct {
			flip int
			seen bool
		}{{end - 1, true}, {max(0, end-4096), true}, {end, records == 1}, {filepos.MaxHeadBytes - 1, records == 1}, {filepos.MaxHeadBytes, false}} {
			content[tc.flip] ^= 1
			taptest.WriteFile(t, dir, "f", string(content))
			content[tc.flip] ^= 1
			if _, err := taptest.Open(t, tp, at); errors.Is(err, stream.ErrReset) != tc.seen {
				t.Errorf("after %d records, byte %d is another: error %v", records, tc.flip, err)
			}
		}
	}
}

// Resuming from any position yields the same records as the first read.
func TestReadFromAnyPosition(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	rapid.Check(t, func(t *rapid.T) {
		dir := writeTree(t)
		cfg := text.Config{Block: rapid.Bool().Draw(t, "block"), RecordMax: 64 << 10}
		tp, err := NewGlobTap([]string{dir + "/**"}, cfg)
		if err != nil {
			t.Fatal(err)
		}
		open := func(at stream.Position) ([][]byte, []stream.Position) {
			r, err := tp.Open(context.Background(), dir+"/**", at)
			if err != nil {
				t.Fatal(err)
			}
			defer r.Close()
			bodies, marks, err := taptest.ReadAll(r)
			if err != nil {
				t.Fatal(err)
			}
			return bodies, marks
		}
		bodies, marks := open(nil)
		if len(bodies) == 0 {
			return
		}
		i := rapid.IntRange(0, len(bodies)-1).Draw(t, "from")
		again, _ := open(marks[i])
		if got, want := fmt.Sprintf("%q", again), fmt.Sprintf("%q", append([][]byte{}, bodies[i+1:]...)); got != want {
			t.Fatalf("from mark %d: got %.200s, want %.200s", i, got, want)
		}
	})
}
