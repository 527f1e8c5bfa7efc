package follow

import (
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/base/fileformat"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/internal/tier"
)

// followModes are the three ways to follow a log: by lines, by blocks, and through a glob.
var followModes = map[string]struct {
	pattern string
	block   bool
}{"lines": {"a.log", false}, "blocks": {"a.log", true}, "glob": {"*.log", false}}

// A file is identified by its text, whatever its timestamps are. The tap warns only if lines may be lost or repeated.
func TestFollowIdentifiesFilesByContent(t *testing.T) {
	tier.Slow(t)
	const up, again = "start;settle;", "read again"
	const replace = "write .tmp %s;rename .tmp a.log;settle;"
	for _, tc := range []struct{ name, script, want, warning string }{
		{"packed late", "write a.log a1/;" + up + "rename a.log a.log.20260301-1;write a.log a2/;settle;latepack a.log.20260301-1;" +
			"rename a.log a.log.20260301-2;write a.log a3/", "a1 a2 a3", ""},
		{"all packed late, while down", "write a.log.1 a0/;write a.log a1/;" + up + "crash;rename a.log.1 a.log.4;rename a.log a.log.3;" +
			"write a.log.2 a2/;write a.log.1 a3/;write a.log a4/;latepack a.log.1;latepack a.log.2;latepack a.log.3;latepack a.log.4;start", "a1 a2 a3 a4", ""},
		{"wrong times", "write a.log.1 a0/;write a.log a1/;" + up + "crash;rename a.log.1 a.log.3;rename a.log a.log.2;write a.log.1 a2/;" +
			"write a.log a3/;date a.log.3 5;date a.log.1 -5;start", "a1 a2 a3", ""},
		{"counters that rise", "write a.log.1 a-/;write a.log.2 a0/;write a.log a1/;" + up + "crash;remove a.log.1;rename a.log a.log.3;" +
			"write a.log.4 a2/;write a.log.5 a3/;write a.log a4/;latepack a.log.4;start", "a1 a2 a3 a4", ""},
		{"counters that rise from none", "write a.log a1/;" + up + "crash;rename a.log a.log.1;write a.log.2 a2/;write a.log a3/;start", "a1 a2 a3", ""},
		{"hours that begin anew", "write a.log.22 a-/;write a.log a1/;" + up + "rename a.log a.log.23;write a.log a2/;settle;" +
			"rename a.log a.log.00;write a.log a3/;settle;rename a.log a.log.01;write a.log a4/;settle;rename a.log a.log.02;write a.log a5/", "a1 a2 a3 a4 a5", "?"},
		{"behind a link", "write d/0.log a1/;link d/0.log a.log;" + up + "crash;rename d/0.log d/0.log.20260301-1;write d/0.log.20260301-2 a2/;" +
			"write d/0.log a3/;latepack d/0.log.20260301-1;start", "a1 a2 a3", ""},
		{"its own is gone", "write a.log a1/;" + up + "crash;remove a.log;write a.log.2 a2/;write a.log.1 a3/;write a.log a4/;start", "a1 a2 a3 a4", "?"},
		{"packed, and no new one yet", "write a.log a1/;" + up + "rename a.log a.log.1;latepack a.log.1;settle;write a.log a2/", "a1 a2", "?"},
		{"replaced by rsync", "write a.log a1/a;" + up + fmt.Sprintf(replace+replace, "a1/a2/a", "a1/a2/a3/"), "a1 a2 a3", ""},
		{"replaced by an editor", "write a.log a1/;" + up + "rename a.log a.log~;write a.log;look;append a.log a1/a2/", "a1 a2", ""},
		{"replaced while down", "write a.log a1/;" + up + "crash;rename a.log a.log~;write a.log a1/a2/;start", "a1 a2", ""},
		{"rewritten in place", "write a.log a1/a2/;" + up + "write a.log;wait;append a.log a1/;wait;append a.log a2/a3/", "a1 a2 a3", ""},
		{"truncated", "write a.log a1/a2/a3/;" + up + "truncate a.log 6;settle;truncate a.log 3;settle;append a.log a4/", "a1 a2 a3 a4", ""},
		{"replaced by a shorter one", "write a.log a1/a2/;" + up + fmt.Sprintf(replace, "a1/") + "append a.log a3/", "a1 a2 a3", ""},
		{"an older naming stays", "write a.log.1 a0/;write a.log a1/;" + up + "rename a.log a.log-20260101;write a.log;settle;append a.log a2/", "a1 a2", ""},
		{"written long after its rotation", "write a.log a1/;" + up + "rename a.log a.log.1;write a.log;settle;append a.log.1 x/;append a.log a2/", "a1 a2", ""},
		{"synced with its rotation", "write a.log a1/;" + up + "write a.log.1 a1/a2/;" + fmt.Sprintf(replace, "a3/"), "a1 a2 a3", ""},
		{"copied and edited", "write a.log a1/a2/;" + up + "copy a.log a.log.20260101;" + fmt.Sprintf(replace, "a0/a2/"), "a1 a2 a0 a2", again},
		{"copied and edited while down", "write a.log a1/a2/a3/;" + up + "crash;copy a.log a.log.20260101;write .tmp a0/a2/a3/;rename .tmp a.log;start",
			"a1 a2 a3 a0 a2 a3", again},
		{"copied and edited in place", "write a.log a1/a2/a3/;" + up + "crash;copy a.log a.log.20260101;write a.log a0/a2/a3/;start", "a1 a2 a3 a0 a2 a3", again},
		{"copied and extended while down", "write a.log a1/;" + up + "crash;copy a.log a.log.20260101;write .tmp a1/a2/;rename .tmp a.log;start", "a1 a2", ""},
		{"quiet days begin alike", "write a.log.1 a0/;write a.log a0/;" + up + "crash;rename a.log.1 a.log.4;copy a.log a.log.3;write a.log.2 a0/a1/;" +
			"write a.log.1 a0/;write a.log a2/;start", "a0 a0 a1 a0 a2", ""},
		{"counters before the extension", "write a.log a1/;" + up + "crash;append a.log a2/;rename a.log a-1.log;pack a-1.log;write a.log a3/;start", "a1 a2 a3", ""},
		{"moved away, with the same first line", "write a.log a0/a1/;" + up + "write old/x;rename a.log old/a.log.1;write a.log a0/a2/", "a0 a1 a0 a2", ""},
		{"deleted and put back", "write a.log a1/;" + up + "remove a.log;settle;write a.log a1/a2/", "a1 a2", "?"},
		{"its first lines are removed", "write a.log a1/a2/;" + up + fmt.Sprintf(replace, "a2/a3/"), "a1 a2 a2 a3", again},
		{"it begins anew alike", "write a.log a1/a2/a3/;" + up + "write a.log a1/a4/", "a1 a2 a3 a1 a4", again},
	} {
		for kind, f := range followModes {
			t.Run(tc.name+","+kind, func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					var said strings.Builder
					log := slog.New(slog.NewTextHandler(&said, &slog.HandlerOptions{Level: slog.LevelWarn}))
					n := newFakeFollowNode(t, f.pattern, text.Config{Block: f.block, Log: log})
					advanceToRealTime(t)
					n.runScript(tc.script + ";settle;crash;start;settle")
					n.expectLines(tc.want)
					if tc.warning != "?" && (tc.warning == "") != (said.Len() == 0) || tc.warning == again && !strings.Contains(said.String(), again) {
						t.Errorf("want a warning with %q, got: %s", tc.warning, &said)
					}
				})
			})
		}
	}
}

// The next rotated file starts with all the text of the previous one. It must not be mistaken for that file with more
// lines.
func TestNextRotationWithSamePrefixIsNewFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeFollowNode(t, "a.log*", text.Config{})
		advanceToRealTime(t)
		n.runScript("write a.log a0/;start;settle;rename a.log a.log.1;write a.log b/;settle;" +
			"pack a.log.1;rename a.log.1.gz a.log.3.gz;rename a.log a.log.2;pack a.log.2;write a.log.1 a0/a1/;write a.log a2/;settle")
		n.expectLines("a0 a0 a1 a2 b")
	})
}

// advanceToRealTime moves the synctest clock slightly past that of the file system.
func advanceToRealTime(t *testing.T) {
	time.Sleep(time.Until(taptest.Must(os.Stat(t.TempDir())).ModTime().Add(time.Minute)))
}

func TestDeletedFileIsClosed(t *testing.T) {
	for kind, f := range followModes {
		synctest.Test(t, func(t *testing.T) {
			n := newFakeFollowNode(t, f.pattern, text.Config{Block: f.block})
			n.runScript("write a.log a1/a;start;settle")
			if why := n.tap.(interface{ Idle() string }).Idle(); !strings.Contains(why, "a.log waits for its newline") {
				t.Errorf("%s: the tap waits since %q", kind, why)
			}
			n.runScript("remove a.log;settle")
			fds, _ := os.ReadDir("/proc/self/fd") // Only Linux has this directory.
			for _, fd := range fds {
				if to, _ := os.Readlink("/proc/self/fd/" + fd.Name()); strings.HasPrefix(to, n.dir+"/a.log") {
					t.Errorf("%s: %s is open", kind, to)
				}
			}
			n.expectLines("a1 a")
		})
	}
}

// rotatingLog writes a log and rotates it in the style of one of several tools.
type rotatingLog struct {
	t                *testing.T
	path, style      string
	lines, rotations int
}

func (l *rotatingLog) must(err error) {
	if err != nil {
		l.t.Fatal(err)
	}
}

func (l *rotatingLog) appendLine() {
	l.lines++
	f := taptest.Must(os.OpenFile(l.path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600))
	_, err := fmt.Fprintf(f, "%s%d\n", l.style, l.lines)
	l.must(errors.Join(err, f.Close()))
}

func (l *rotatingLog) copy(from, to string) {
	content := string(taptest.Must(os.ReadFile(from)))
	if fileformat.Compression(to) != "" {
		content = taptest.Compress(l.t, ".gz", content)
	}
	l.must(os.WriteFile(to, []byte(content), 0o600))
}

func (l *rotatingLog) compress(path string) {
	if _, err := os.Stat(path); err == nil {
		l.copy(path, path+".gz")
		l.must(os.Remove(path))
	}
}

func (l *rotatingLog) rotate() {
	name := func(n int) string { return fmt.Sprint(l.path, ".", n) }
	l.rotations++
	switch l.style {
	case "kubelet", "log4j":
		first := map[string]int{"kubelet": 20260301000}[l.style]
		l.compress(name(first + l.rotations - 1))
		l.must(os.Rename(l.path, name(first+l.rotations)))
	case "rsync":
		l.copy(l.path, l.path+"x")
		l.must(os.Rename(l.path+"x", l.path))
		return
	default:
		l.compress(name(1))
		for n := l.rotations - 1; n > 0; n-- {
			l.must(os.Rename(name(n)+".gz", name(n+1)+".gz"))
		}
		if l.style == "copytruncate" {
			l.copy(l.path, name(1))
		} else {
			l.must(os.Rename(l.path, name(1)))
		}
		if l.style == "docker" {
			l.compress(name(1))
		}
	}
	l.must(os.WriteFile(l.path, nil, 0o600))
}

// A log grows and is rotated, possibly behind a symbolic link, while its tap runs, lags, withholds acks and crashes.
// The files get random timestamps.
func TestRandomRotations(t *testing.T) {
	tier.Slow(t)
	ways := []string{"kubelet", "docker", "logrotate", "copytruncate", "log4j", "rsync"}
	kinds := []string{"lines", "blocks", "glob"}
	for seed := range tier.Size(72, 3600) {
		way, kind := ways[seed%len(ways)], kinds[seed/len(ways)%len(kinds)]
		t.Run(fmt.Sprint(seed, ",", way, ",", kind), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				dice := rand.New(rand.NewPCG(uint64(seed), 0))
				n := newFakeFollowNode(t, followModes[kind].pattern, text.Config{Block: followModes[kind].block, LedgerDir: t.TempDir()})
				l := &rotatingLog{t: t, path: n.dir + "/a.log", style: way}
				if dice.IntN(2) == 0 {
					l.path = t.TempDir() + "/0.log"
					l.must(os.Symlink(l.path, n.dir+"/a.log"))
				}
				l.appendLine()
				n.runScript("start;wait")
				for range 40 {
					switch lot := dice.IntN(12); {
					case lot < 4:
						l.appendLine()
					case lot < 7:
						l.rotate()
					case lot < 8:
						at := time.Now().AddDate(dice.IntN(60), 0, 0)
						l.must(os.Chtimes(l.path, at, at))
					default:
						n.runScript([]string{"look", "wait;wait;wait", "hold;look", "crash;start"}[lot-8])
					}
				}
				n.runScript("settle;crash;start;settle;settle")
				var want []string
				for i := range l.lines {
					want = append(want, fmt.Sprint(way, i+1))
				}
				if !slices.Equal(n.lines, want) {
					t.Errorf("got %v, want %d lines", n.lines, l.lines)
				}
			})
		})
	}
}
