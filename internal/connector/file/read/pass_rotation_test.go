package read

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/base/platform"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/internal/tier"
	"weir/stream"
)

// rotateLogs is changeFiles with two more commands: "copy FROM TO", and "gzip FROM TO", which removes FROM.
func rotateLogs(t *testing.T, dir, script string) {
	t.Helper()
	for line := range strings.SplitSeq(script, ";") {
		verb, rest, _ := strings.Cut(line, " ")
		if verb != "copy" && verb != "gzip" {
			taptest.ChangeFiles(t, dir, line)
			continue
		}
		from, to, _ := strings.Cut(rest, " ")
		text, err := os.ReadFile(filepath.Join(dir, from))
		if err != nil {
			t.Fatal(err)
		}
		if verb == "copy" {
			taptest.WriteFile(t, dir, to, string(text))
			continue
		}
		taptest.WriteFile(t, dir, to, taptest.Compress(t, ".gz", string(text)))
		taptest.ChangeFiles(t, dir, "remove "+from)
	}
}

// The first run reads the empty app.log.1, job-1 and app.log, or is killed after a given number of lines.
func TestRotatedFilesAreReadOnce(t *testing.T) {
	tier.Slow(t)
	const shift = "rename app.log.1 app.log.2;"
	for _, tc := range []struct {
		name         string
		killed       int
		change, want string
	}{
		{"grown and renamed", 0, shift + "append app.log 3/;rename app.log app.log.1;write app.log 4/", "4 3"},
		{"renamed over an empty one", 0, "append app.log 3/;rename app.log app.log.1", "3"},
		{"grown, to any name", 0, "append app.log 3/;rename app.log z", "3"},
		{"the new log begins like the old one", 0, "rename app.log app.log.1;write app.log 1/2/", "1 2"},
		{"copytruncate", 0, shift + "append app.log 3/;copy app.log app.log.1;write app.log 4/", "4 3"},
		{"copytruncate over an empty one", 0, "append app.log 3/;copy app.log app.log.1;write app.log", "3"},
		{"packed", 0, "append app.log 3/;gzip app.log app.log.1.gz", "3"},
		{"packed, with a date", 0, "append app.log 3/;gzip app.log app-2026-01-02T03-04-05.006.log.gz;write app.log 4/", "3 4"},
		{"packed in place", 0, "gzip job-1 job-1.gz", ""},
		{"two copies", 0, "copy app.log app.log.2;copy app.log app.log.3;write app.log", "1 2"},
		{"a copy of a file that stays", 0, "copy app.log app.log.2", "1 2"},
		{"a copy of a file that grows", 0, "copy app.log app.log.2;append app.log 3/", "3 1 2"},
		{"another text under a rotated name", 0, "remove app.log;write app.log.2 1/x/3/", "1 x 3"},
		{"the next of a series, perhaps with the same inode", 0, "remove job-1;write job-2 ok/more/", "ok more"},
		{"killed, then rotated", 1, "append app.log 3/;rename app.log app.log.2;write app.log 4/", "4 2 3 ok"},
		{"killed, then packed", 1, "gzip app.log app.log.2.gz", "2 ok"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			if strings.Contains(tc.name, "any name") && platform.BirthTime(dir) == 0 {
				t.Skip("the file system does not tell when a file was made")
			}
			rotateLogs(t, dir, "write app.log 1/2/;write app.log.1;write job-1 ok/")
			r := fakeRunner{t: t, newTap: func() (stream.Tap, error) { return NewGlobTap([]string{dir + "/*"}, text.Config{}) }}
			if tc.killed > 0 {
				r.run(tc.killed, true)
			} else {
				r.run(-1, false)
			}
			rotateLogs(t, dir, tc.change)
			if got := strings.Join(r.run(-1, false), " "); got != tc.want {
				t.Errorf("the second run reads %q, want %q", got, tc.want)
			}
			if got := r.run(-1, false); got != nil {
				t.Errorf("the third run reads %q", got)
			}
		})
	}
}

// With logrotate's delaycompress, a log is compressed at its second rotation.
func TestLogIsReadOnceThroughItsRotations(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	r := fakeRunner{t: t, newTap: func() (stream.Tap, error) { return NewGlobTap([]string{dir + "/*"}, text.Config{}) }}
	for _, step := range [][2]string{
		{"write log 1/", "1"},
		{"append log 2/;rename log log.1;write log 3/", "3 2"},
		{"append log 4/;gzip log.1 log.2.gz;rename log log.1;write log 5/", "5 4"},
		{"rename log.2.gz log.3.gz;gzip log.1 log.2.gz;copy log log.1;write log 6/", "6"},
	} {
		rotateLogs(t, dir, step[0])
		if got := strings.Join(r.run(-1, false), " "); got != step[1] {
			t.Fatalf("after %s the run reads %q, want %q", step[0], got, step[1])
		}
	}
}

func TestPassWaitsForTheTruncation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		r := &fakeRunner{t: t, newTap: func() (stream.Tap, error) { return NewGlobTap([]string{dir + "/*"}, text.Config{}) }}
		rotateLogs(t, dir, "write app.log 1/")
		r.run(-1, false)
		rotateLogs(t, dir, "append app.log 2/;copy app.log app.log.1")
		copied, _, _ := filelist.Stat(dir + "/app.log.1")
		time.Sleep(time.Until(time.Unix(0, copied.Ctime))) // Advance the synctest clock to that of the file system.
		time.AfterFunc(1100*time.Millisecond, func() { rotateLogs(t, dir, "write app.log 3/") })
		if got := strings.Join(r.run(-1, false), " "); got != "3 2" {
			t.Errorf("read %q", got)
		}
	})
}
