package follow

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"weir/internal/base/fileformat"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/internal/tier"
	"weir/stream"
)

func newFileTap(path string, cfg text.Config) (stream.Tap, error) {
	return NewTap(Spec{Path: path, Config: cfg})
}

// backgroundFollower collects the records of a following tap in a goroutine.
type backgroundFollower struct {
	bodies   []string
	position stream.Position
	err      error
	cancel   context.CancelFunc
	done     chan struct{}
}

func startFollower(t *testing.T, path string, at stream.Position) *backgroundFollower {
	t.Helper()
	return startFollowerWith(t, path, at, func(stream.Reader) {})
}

// startFollowerWith is startFollower, and passes the reader to inspect before reading starts.
func startFollowerWith(t *testing.T, path string, at stream.Position, inspect func(stream.Reader)) *backgroundFollower {
	t.Helper()
	tp, err := newFileTap(path, text.Config{})
	if err != nil {
		t.Fatal(err)
	}
	f := &backgroundFollower{position: at, done: make(chan struct{})}
	r, err := tp.Open(t.Context(), path, at)
	if err != nil {
		f.err, f.cancel = err, func() {}
		close(f.done)
		return f
	}
	inspect(r)
	var ctx context.Context
	ctx, f.cancel = context.WithCancel(t.Context())
	go func() { // Ends when f.cancel is called.
		defer close(f.done)
		defer r.Close()
		for {
			o, m, err := r.Next(ctx)
			if err != nil {
				f.err = err
				return
			}
			f.bodies, f.position = append(f.bodies, string(o.Body)), bytes.Clone(m)
		}
	}()
	return f
}

// runRotationScript runs the commands of a script, each at a different time on the file system's clock, which synctest
// does not fake. It accepts the commands of taptest.ChangeFiles, and "pack NAME", "latepack NAME", "halfpack NAME", "copy NAME
// NAME", "truncate NAME [SIZE]", "hole NAME KIB TEXT", "date NAME HOURS", "sametime NAME NAME", "loop NAME" and "wait".
func runRotationScript(t *testing.T, dir, script string) {
	t.Helper()
	for line := range strings.SplitSeq(script, ";") {
		_, _ = unix.Poll(nil, 10) // Wait 10 ms of real time, so that file timestamps advance.
		w := append(strings.Fields(line), "", "", "")
		path := filepath.Join(dir, w[1])
		switch w[0] {
		case "wait": // Let the tap see the changes.
			time.Sleep(rotationGracePeriod / 2)
		case "pack":
			text, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			info, _ := os.Stat(path)
			taptest.WriteFile(t, dir, w[1]+".gz", taptest.Compress(t, ".gz", string(text)))
			_ = os.Chtimes(path+".gz", info.ModTime(), info.ModTime())
			_ = os.Remove(path)
		case "latepack": // Compress as the kubelet does: the copy gets the current time.
			taptest.WriteFile(t, dir, w[1]+".gz", taptest.Compress(t, ".gz", string(taptest.Must(os.ReadFile(path)))))
			_ = os.Remove(path)
		case "date": // Shift the file's real time by a number of hours.
			at := taptest.Must(os.Stat(path)).ModTime().Add(time.Duration(taptest.Must(strconv.Atoi(w[2]))) * time.Hour)
			_ = os.Chtimes(path, at, at)
		case "halfpack": // Stop where gzip would, just before it removes the original.
			text, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			packed, _ := os.ReadFile(taptest.WriteFile(t, t.TempDir(), "x.gz", taptest.Compress(t, ".gz", string(text))))
			taptest.WriteFile(t, dir, w[1]+".gz", string(packed[:len(packed)-10]))
		case "hole": // A program that has the file open keeps writing at its old offset.
			f, err := os.OpenFile(path, os.O_WRONLY, 0)
			if err != nil {
				t.Fatal(err)
			}
			kib, _ := strconv.Atoi(w[2])
			_, err = f.WriteAt([]byte(strings.ReplaceAll(w[3], "/", "\n")), int64(kib)<<10)
			if err = errors.Join(err, f.Close()); err != nil {
				t.Fatal(err)
			}
		case "loop": // Make stat fail for the path.
			if err := os.Symlink(w[1], path); err != nil {
				t.Fatal(err)
			}
		case "sametime":
			info, err := os.Stat(path)
			if err == nil {
				err = os.Chtimes(filepath.Join(dir, w[2]), info.ModTime(), info.ModTime())
			}
			if err != nil {
				t.Fatal(err)
			}
		case "copy":
			text, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			taptest.WriteFile(t, dir, w[2], string(text))
		case "truncate":
			size, _ := strconv.ParseInt(w[2], 10, 64)
			if err := os.Truncate(path, size); err != nil {
				t.Fatal(err)
			}
		default:
			taptest.ChangeFiles(t, dir, line)
		}
	}
}

// A followed file is written, rotated and truncated, both while the tap runs (live) and while it is stopped (down).
func TestFollow(t *testing.T) {
	tier.Slow(t)
	const rotation = "rename log log.1;write log b1/b2/"
	for _, tc := range []struct{ name, before, live, down, want string }{
		{"it grows", "write log a1/a2/", "append log a3/;append log a4/", "append log a5/", "a1 a2 a3 a4 | a5"},
		{"whole lines only", "write log a1/a", "append log 2", "append log 3/a4", "a1 | a23"},
		{"it is not there yet", "", "write log a1/", "", "a1 |"},
		{"rotated", "write log a1/", rotation, "append log b3/", "a1 b1 b2 | b3"},
		{"rotated, with an end that is no line", "write log a1/a2", rotation, "", "a1 a2 b1 b2 |"},
		{"written to after its rotation", "write log a1/", rotation + ";wait;append log.1 a2/", "", "a1 a2 b1 b2 |"},
		{"the next is removed before it is read", "write log a1/", rotation + ";wait;remove log;write log c1/", "append log c2/", "a1 b1 b2 c1 | c2"},
		{"the next is removed, and its name is free", "write log a1/", rotation + ";wait;remove log;wait;wait", "write log c1/", "a1 b1 b2 | reset"},
		{"the next is copied and truncated before it is read", "write log a1/", rotation + ";wait;copy log log.2;truncate log;append log c1/", "", "a1 b1 b2 c1 |"},
		{"rotated while down", "write log a1/", "", "append log a2/;" + rotation, "a1 | a2 b1 b2"},
		{"rotated twice while down", "write log a1/", "", "append log a2/;rename log log.2;write log m1/m2/;rename log log.1;write log b1/", "a1 | a2 m1 m2 b1"},
		{"rotated twice and packed while down", "write log a1/", "", "append log a2/;rename log log.2;pack log.2;write log m1/m2/;rename log log.1;write log b1/", "a1 | a2 m1 m2 b1"},
		{"what was rotated before is not read again", "write log.1 o1/;write log a1/", rotation + ";rename log log-2;write log c1/", "append log c2/", "a1 b1 b2 c1 | c2"},
		{"copied and truncated", "write log a1/a2/", "append log a3/;copy log log.1;truncate log;append log b1/", "", "a1 a2 a3 b1 |"},
		{"copied and truncated in a line", "write log a1/a", "append log 2/a3/;copy log log.1;truncate log;append log b1/", "", "a1 a2 a3 b1 |"},
		{"an older one begins as the copy", "write log.2 a1/o2/;write log a1/", "append log a2/;copy log log.1;truncate log;append log b1/", "", "a1 a2 b1 |"},
		{"copied and truncated while down", "write log a1/a2/", "", "append log a3/;copy log log.1;truncate log;append log b1/", "a1 a2 | a3 b1"},
		{"rotated twice within a tick", "write log a1/", "", "rename log log.1;write log m1/;write log.2 m1/;write log b1/;sametime log.2 log;rename log log.3;write log c1/", "a1 | m1 b1 c1"},
		{"rotated twice, with equal times", "write log a1/", "", "rename log log.2;write log.1 m1/;write log b1/;sametime log log.1;sametime log log.2", "a1 | m1 b1"},
		{"rotated by date, with equal times", "write log-20260101 o1/;write log a1/", "", "rename log log-20260102;write log-20260103 m1/;write log b1/;sametime log log-20260103;sametime log log-20260102;sametime log log-20260101", "a1 | m1 b1"},
		{"truncated", "write log a1/a2/", "truncate log;append log b1/", "append log b2/", "a1 a2 b1 | b2"},
		{"truncated, and longer than it was", "write log a1/a2/", "truncate log;append log b1/b2/b3/b4/", "", "a1 a2 b1 b2 b3 b4 |"},
		{"truncated in a line", "write log a1/a2", "truncate log;append log b1/", "", "a1 a2 b1 |"},
		{"truncated while down", "write log a1/a2/", "", "truncate log;append log b1/", "a1 a2 | reset"},
		{"gone while down", "write log a1/a2/", "", "remove log;write log b1/b2/b3/", "a1 a2 | reset"},
		{"moved away and not there yet", "write log a1/", "rename log log.1;append log.1 a2/", "write log b1/", "a1 a2 | b1"},
		{"another log's file begins with its name", "write log a1/;write log.err e1/", "rename log log-20261201;append log.err e2/;write log b1/", "append log.err e3/", "a1 b1 |"},
		{"another log's rotated file", "write log1 a1/;write log a1/", "rename log log.1;write log b1/;rename log1 log1.1;write log1 e1/", "", "a1 b1 |"},
		{"it is being packed", "write log a1/a2/", rotation + ";halfpack log.1;wait;wait;wait", "pack log.1;append log b3/", "a1 a2 b1 b2 | b3"},
		{"packed anew", "write log a1/a2/", rotation + ";halfpack log.1;pack log.1", "append log b3/", "a1 a2 b1 b2 | b3"},
		{"truncated, with a hole", "write log a1/", "copy log log.1;truncate log;hole log 3 b1/;append log b2/", "append log b3/", "a1 b1 b2 | b3"},
		{"truncated, with a hole larger than a line", "write log a1/", "copy log log.1;truncate log;wait;hole log 99999 b1/", "append log b2/", "a1 b1 | b2"},
		{"truncated and longer within a tick", "write log a1/a2/", "copy log x;truncate log;append log b1/b2/b3/b4/;sametime x log", "", "a1 a2 b1 b2 b3 b4 |"},
		{"it cannot be opened for a while", "loop log", "wait;remove log;write log a1/", "", "a1 |"},
		{"a directory has its name for a while", "write log a1/", "rename log log.1;write log/x y/;wait;wait;wait;rename log old;append log.1 a2/;write log b1/", "", "a1 a2 b1 |"},
		{"it cannot be looked at for a while", "write log a1/", "rename log log.1;loop log;append log.1 a2/;wait;wait;wait;remove log;rename log.1 log", "append log a3/", "a1 a2 | a3"},
		{"not there yet when it is read on", "write log a1/", "", "rename log x;wait;rename x log;append log a2/", "a1 | a2"},
		{"a link that is changed", "write d/1 a1/;link d/1 log", "append d/1 a2/;write d/2 b1/;remove log;link d/2 log", "append d/2 b2/", "a1 a2 b1 | b2"},
		{"rotated behind a link", "write d/log a1/;link d/log log", "", "append d/log a2/;rename d/log d/log.2;write d/log m1/;rename d/log d/log.1;write d/log b1/", "a1 | a2 m1 b1"},
		{"another log's file beside it", "write log a1/", "write logger x/;write log.d/x y/;rename log old;write log b1/", "", "a1 b1 |"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				settle := func() { time.Sleep(3 * rotationGracePeriod); synctest.Wait() }
				do := func(script string) {
					if script != "" {
						runRotationScript(t, dir, script)
					}
				}
				do(tc.before)
				f := startFollower(t, dir+"/log", nil)
				settle()
				do(tc.live)
				settle()
				f.cancel()
				<-f.done
				do(tc.down)
				g := startFollower(t, dir+"/log", f.position)
				settle()
				g.cancel()
				<-g.done
				if errors.Is(g.err, stream.ErrReset) {
					g.bodies = append(g.bodies, "reset")
				}
				if got := strings.TrimSpace(strings.Join(f.bodies, " ") + " | " + strings.Join(g.bodies, " ")); got != tc.want {
					t.Errorf("got %s, want %s (%v, %v)", got, tc.want, f.err, g.err)
				}
			})
		})
	}
}

// A stale handle, such as one that a file server has dropped, is reopened, and reading continues at the same offset.
func TestFollowReopensStaleHandle(t *testing.T) {
	for _, tc := range []struct{ name, script, want string }{
		{"the same", "append log a3/", "a1 a2 a3"},
		{"renamed", "append log a3/;rename log log.1;write log b1/", "a1 a2 a3 b1"},
		{"gone, and its name for a while too", "remove log;wait;write log b1/", "a1 a2 b1"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				runRotationScript(t, dir, "write log a1/a2/")
				src := new(follower)
				f := startFollowerWith(t, dir+"/log", nil, func(r stream.Reader) { src = r.(*text.Reader).Source().(*follower) })
				time.Sleep(rotationGracePeriod)
				synctest.Wait()
				_ = src.file.InputFile.Close()
				runRotationScript(t, dir, tc.script)
				time.Sleep(3 * rotationGracePeriod)
				f.cancel()
				<-f.done
				if got := strings.Join(f.bodies, " "); got != tc.want {
					t.Errorf("got %s, want %s (%v)", got, tc.want, f.err)
				}
			})
		})
	}
}

// Files that were rotated long ago are read back to back without a grace period, since only the last one may still be
// written.
func TestFollowCatchesUp(t *testing.T) {
	tier.Slow(t)
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		const files = 100
		at := taptest.PositionAfter(t, taptest.Must(newFileTap(taptest.WriteFile(t, dir, "log", "line0\n"), text.Config{})), 1)
		runRotationScript(t, dir, "rename log log.100")
		var want []string
		for i := range files {
			name := "log." + strconv.Itoa(files-i)
			if i == files-1 {
				name = "log"
			}
			body := "line" + strconv.Itoa(i)
			written := time.Now().Add(time.Duration(i-2*files) * time.Minute)
			if err := os.Chtimes(taptest.WriteFile(t, dir, name, body+"\n"), written, written); err != nil {
				t.Fatal(err)
			}
			want = append(want, body)
		}
		f := startFollower(t, dir+"/log", at)
		time.Sleep(rotationGracePeriod + 3*followPollInterval)
		synctest.Wait()
		f.cancel()
		<-f.done
		if got := append([]string{"line0"}, f.bodies...); !slices.Equal(got, want) {
			t.Errorf("%d files of %d were read: %q", len(got), files, got)
		}
	})
}

// Given the position after its first record, the tap rereads a followed file from its start, wherever that file is by
// now.
func TestFollowRestartsFromFirstPosition(t *testing.T) {
	const rotation = "rename log log.1;write log b1/"
	for _, tc := range []struct{ name, down, want string }{
		{"nothing", "", "a1 a2"},
		{"it grew", "append log a3/", "a1 a2 a3"},
		{"rotated", rotation, "a1 a2 b1"},
		{"rotated and packed", rotation + ";pack log.1", "a1 a2 b1"},
		{"replaced", "remove log;write log x1/x2/", "reset"},
		{"replaced by one with the same first line", "remove log;write log a1/x2/", "reset"},
		{"gone", "remove log", ""}, // The file may come back.
	} {
		t.Run(tc.name, func(t *testing.T) {
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				runRotationScript(t, dir, "write log a1/a2/")
				tp, err := newFileTap(dir+"/log", text.Config{})
				if err != nil {
					t.Fatal(err)
				}
				at := taptest.PositionAfter(t, tp, 1)
				if tc.down != "" {
					runRotationScript(t, dir, tc.down)
				}
				var got []string
				r, err := tp.(*followTap).Again(t.Context(), dir+"/log", at)
				for err == nil {
					var body string
					if body, _, err = taptest.NextWithin(t, r, 3*rotationGracePeriod); err == nil {
						got = append(got, body)
					}
				}
				if r != nil {
					_ = r.Close()
				}
				if errors.Is(err, stream.ErrReset) {
					got = append(got, "reset")
				}
				if content := strings.Join(got, " "); content != tc.want {
					t.Errorf("got %s, want %s (%v)", content, tc.want, err)
				}
			})
		})
	}
}

func TestFollowErrors(t *testing.T) {
	dir := t.TempDir()
	for _, tc := range []struct {
		path string
		cfg  text.Config
		err  string
	}{
		{"x.gz", text.Config{}, "tap follow x.gz: a compressed file cannot be followed"},
		{dir, text.Config{}, dir + " is not a regular file: only those can be followed"},
		{os.DevNull, text.Config{}, os.DevNull + " is not a regular file: only those can be followed"},
	} {
		tp, err := newFileTap(tc.path, tc.cfg)
		if err == nil {
			var r stream.Reader
			if r, err = taptest.Open(t, tp, nil); err == nil {
				_, _, err = taptest.ReadAll(r)
			}
		}
		if taptest.ErrorMessage(err) != tc.err {
			t.Errorf("error %q, want %q", taptest.ErrorMessage(err), tc.err)
		}
	}
}

// The followed file gets a new inode but keeps its first lines. A neighboring file starts with them too, and counts
// only if it has a rotated name.
func TestFollowIgnoresUnrelatedFileWithSameText(t *testing.T) {
	const copied, rotated = "new", "beside a new"
	for name, want := range map[string]string{
		"app.out": copied, "app.log.bak": copied, "app.out.log": copied, "app.out.gz": copied,
		"app.log.1": rotated, "app-2026-01-02.log": rotated, "app.log.gz": rotated, "app.log.old.gz": rotated,
	} {
		synctest.Test(t, func(t *testing.T) {
			dir := t.TempDir()
			path := taptest.WriteFile(t, dir, "app.log", "a\n")
			read := func(at stream.Position) *backgroundFollower {
				f := startFollower(t, path, at)
				time.Sleep(3 * rotationGracePeriod)
				f.cancel()
				<-f.done
				return f
			}
			at := read(nil).position
			if err := os.Rename(path, filepath.Join(t.TempDir(), "old")); err != nil { // This keeps new files from reusing its inode.
				t.Fatal(err)
			}
			content := "a\nbeside\n"
			if fileformat.Compression(name) != "" {
				content = taptest.Compress(t, ".gz", content)
			}
			taptest.WriteFile(t, dir, name, content)
			taptest.WriteFile(t, dir, "app.log", "a\nnew\n")
			if got := strings.Join(read(at).bodies, " "); got != want {
				t.Errorf("beside %s it reads %q, want %q", name, got, want)
			}
		})
	}
}
