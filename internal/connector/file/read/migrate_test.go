package read

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"weir/internal/connector"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/file/read/follow"
	"weir/internal/connector/file/read/readhistory"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/internal/tier"
	"weir/stream"
)

// fakeRole simulates the runner and the Raft log for the successive taps of one role.
type fakeRole struct {
	t      *testing.T
	dir    string
	claims []fakeClaim // oldest first
}

type fakeClaim struct {
	connector.PartitionProgress
	shared bool
}

// run reads all partitions of a tap, and returns the sorted lines or the error.
func (role *fakeRole) run(tap stream.Tap) string {
	can, ctx := connector.TapCapabilitiesOf(tap), role.t.Context()
	var lines []string
	for _, partition := range taptest.Must(tap.Partitions(ctx)) {
		own := fakeClaim{connector.PartitionProgress{Partition: partition}, can.Shared}
		at := slices.IndexFunc(role.claims, func(c fakeClaim) bool { return c.Partition == partition && c.shared == can.Shared })
		var later []connector.PartitionProgress
		for _, c := range role.claims[at+1:] {
			if c.shared != can.Shared || can.Migrator.Classify(connector.PartitionProgress{Partition: c.Partition}) == connector.RelationPrevious {
				later = append(later, c.PartitionProgress)
			}
		}
		if at >= 0 {
			own = role.claims[at]
			role.claims = slices.Delete(role.claims, at, at+1)
		}
		if len(later) > 0 || can.Migrator.Classify(own.PartitionProgress) == connector.RelationPrevious {
			var err error
			if own.ReadHistory, err = can.Migrator.MergeHistories(ctx, role.dir, own.PartitionProgress, later); err != nil {
				return err.Error()
			}
		}
		var read []string
		read, own.ReadHistory = role.ackAll(taptest.Must(can.Rereads.SkipHistory(own.ReadHistory).Open(ctx, partition, nil)))
		lines = append(lines, read...)
		role.claims = append(role.claims, own)
	}
	slices.Sort(lines)
	return strings.Join(lines, " ")
}

func (role *fakeRole) ackAll(r stream.Reader) (lines []string, ledger []byte) {
	for {
		out, at, err := r.Next(role.t.Context())
		switch {
		case err == io.EOF:
			_ = r.Close()
			return lines, taptest.Must(r.(stream.HistoryReader).ReadHistory(role.t.Context(), nil, true))
		case err == nil:
			lines = append(lines, strings.Split(string(out.Body), "\n")...)
		case !errors.Is(err, stream.ErrGap):
			role.t.Fatal(err)
		}
		r.Done(at, nil)
		if interim := connector.ReaderCapabilitiesOf(r).Interim; interim != nil {
			interim()
		}
	}
}

// newTap creates a tap from spec, which holds its kind and its patterns.
func (role *fakeRole) newTap(spec string) stream.Tap {
	words := strings.Fields(spec)
	var paths []string
	for _, word := range words[1:] {
		paths = append(paths, filepath.Join(role.dir, word))
	}
	switch words[0] {
	case "file":
		return taptest.Must(NewFileTap(paths[0], text.Config{}))
	case "ranges":
		tap := taptest.Must(NewFileTap(paths[0], text.Config{Shared: true}))
		tap.(*rangesTap).rangeBytes = 3
		return tap
	case "tail":
		return follow.StopAtEnd(taptest.Must(NewFollowTap(paths[0], text.Config{})))
	case "tails":
		return follow.StopAtEnd(taptest.Must(NewFollowGlobTap(paths, text.Config{}, false)))
	}
	return taptest.Must(NewGlobTap(paths, text.Config{Shared: words[0] == "shared"}))
}

// changeFiles runs a script of rotateLogs. The script may start with mv or cp, which applies to the entire directory.
func (role *fakeRole) changeFiles(script string) {
	command, _, _ := strings.Cut(script, ";")
	var err error
	switch to := role.dir + "x"; command {
	case "mv":
		err = os.Rename(role.dir, to)
		role.dir = to
	case "cp":
		err = os.CopyFS(to, os.DirFS(role.dir))
		role.dir = to
	}
	if err != nil {
		role.t.Fatal(err)
	}
	rotateLogs(role.t, role.dir, script)
}

// Each step consists of a change to the files, a tap, and the lines that this tap must read.
func TestEditsReadEachLineOnce(t *testing.T) {
	tier.Slow(t)
	const two = "write a.x 1/2/;write b.y 3/"
	for name, steps := range map[string][][3]string{
		"wider, narrower and wider": {
			{two, "glob *.x", "1 2"}, {"append a.x 4/", "glob *", "3 4"}, {"append a.x 5/;append b.y 6/", "file a.x", "5"},
			{"", "glob *.y *.x", "6"}, {"append a.x 7/", "glob *.x", "7"}, {"", "glob *", ""},
		},
		"another file and back": {{"write jan 1/;write feb 1/2/", "file jan", "1"}, {"", "file feb", "1 2"}, {"append jan 3/", "file jan", "3"}},
		"an equal file beside":  {{"write a 1/;write b 1/", "file a", "1"}, {"", "file b", "1"}, {"copy a c", "glob *", "1"}},
		"a folder for each day": {{"write d1/a 1/;write d2/a 1/", "glob d1/*", "1"}, {"", "glob d2/*", "1"}},
		"a name is used again":  {{"write d1/a 1/;write d2/a 2/", "glob d1/*", "1"}, {"remove d1/a", "glob d2/*", "2"}},
		"a copy in its place":   {{"write a 1/", "file a", "1"}, {"copy a b;remove a", "file b", ""}},
		"deleted and written again": {
			{two, "glob *.x", "1 2"}, {"", "glob *", "3"}, {"remove a.x;append b.y 4/", "glob *", "4"}, {"write a.x 1/2/", "glob *", "1 2"},
		},
		"moved and copied": {
			{two, "glob *.x", "1 2"}, {"mv;append a.x 4/", "glob *.x", "4"}, {"cp;append a.x 5/", "glob *", "3 5"}, {"cp", "file a.x", ""},
			{"cp;write c/a.x 1/2/", "glob **", "1 2"},
		},
		"rotated meanwhile": {
			{"write a.log 1/", "glob *.log", "1"}, {"append a.log 2/;rename a.log a.log.1;write a.log 3/", "glob *.log*", "2 3"},
			{"cp;gzip a.log.1 a.log.1.gz", "glob *", ""},
		},
		"moved out, and found again": {
			{"write in/a 1/;write in/b 2/", "glob in/*", "1 2"}, {"write done/x;rename in/a done/a;write in/c 3/", "glob in/*", "3"},
			{"append done/a 4/", "glob */*", "4"},
		},
		"moved to another disk": {
			{"write in/a 1/;write in/b 2/", "glob in/*", "1 2"}, {"copy in/a done/a;remove in/a;gzip in/b done/b.gz;write in/c 3/", "glob in/*", "3"},
			{"", "shared */*", ""},
		},
		"moved out under a shared glob": {
			{"write a.x 1/", "shared *.x", "1"}, {"rename a.x a.y;write a.x 2/", "shared *.x", "2"}, {"", "glob *", ""},
		},
		"moved out between two edits": {
			{"write a.x 1/;write b.x 2/", "glob *.x", "1 2"}, {"", "file b.x", ""}, {"rename a.x z", "glob *.x", ""}, {"", "glob *", ""},
		},
		"read on, and then moved out": {
			{"write a.x 1/", "glob *", "1"}, {"append a.x 2/", "glob *.x", "2"}, {"rename a.x z;write b.x 3/", "glob *.x", "3"}, {"", "glob *", ""},
		},
		"a file is followed": {
			{"write a 1/2", "file a", "1 2"}, {"append a /3/", "tail a", "3"}, {"append a 4/", "file a", "4"}, {"append a 5/", "tails *", "5"},
			{"cp;append a 6/", "tail a", "6"}, {"append a 7/;rename a a.1;write a 8/", "glob a*", "7 8"},
		},
		"a line ends after follow has begun": {
			{"write a 1/2;write b 3;write c 4", "glob *", "1 2 3 4"}, {"", "tails *", ""}, {"append a 5;append b /", "tails *", ""},
			{"append a 6/;append b 7/;append c 8/9/", "tails *", "256 48 7 9"},
		},
		"a line ends before a rotation": {
			{"write a 1/2", "file a", "1 2"}, {"", "tail a", ""}, {"append a 3/;gzip a a.1.gz;write a 4/", "tail a", "23 4"},
		},
		"a glob is followed": {
			{two + ";write c 4/;gzip c c.gz", "glob *", "1 2 3 4"}, {"append a.x 5/", "tails *", "5"}, {"append b.y 6/", "glob *", "6"},
			{"append a.x 7/;append b.y 8/", "tails *.x", "7"}, {"mv", "tails *", "8"}, {"cp;append a.x 9/", "tails *", "9"}, {"", "glob *", ""},
		},
		"shared on and off": {
			{two, "glob *", "1 2 3"}, {"append a.x 4/", "shared *", "4"}, {"cp;append b.y 5/", "shared *", "5"}, {"append a.x 6/", "glob *", "6"},
		},
		"ranges": {
			{"write a 1/2/3/", "file a", "1 2 3"}, {"append a 4/5/6/", "ranges a", "4 5 6"}, {"cp;append a 7/8/", "ranges a", "7 8"},
			{"append a 9/", "file a", "9"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := &fakeRole{t: t, dir: filepath.Join(t.TempDir(), "p")}
			for _, step := range steps {
				e.changeFiles(step[0])
				if got := e.run(e.newTap(step[1])); got != step[2] {
					t.Fatalf("after %q, %s reads %q, want %q", step[0], step[1], got, step[2])
				}
			}
		})
	}
}

// Each kind of tap reads a log through two rotations of each kind. A wider pattern then matches the rotated files, and
// must not read them again.
func TestRotatedFilesAreRemembered(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	var cases sync.WaitGroup // The cases mostly wait for rotations to finish, so they run concurrently.
	defer cases.Wait()
	for _, tap := range []string{"file a.log", "ranges a.log", "glob *.log", "shared *.log", "tail a.log", "tails *.log"} {
		for _, rotation := range []string{"rename a.log a.log.N", "copy a.log a.log.N", "gzip a.log a.log.N.gz"} {
			for _, wider := range []string{"glob a*", "tails a*"} {
				check := func(t *testing.T) {
					e := &fakeRole{t: t, dir: filepath.Join(t.TempDir(), "p")}
					e.changeFiles("write a.log 1/")
					got := e.run(e.newTap(tap))
					for _, n := range []string{"2", "3"} {
						e.changeFiles(strings.Replace(rotation, "N", n, 1) + ";write a.log " + n + "/")
						got += " " + e.run(e.newTap(tap))
					}
					e.changeFiles("mv;append a.log 4/")
					if got += " " + e.run(e.newTap(wider)); got != "1 2 3 4" {
						t.Errorf("got %q, want each line once", got)
					}
				}
				cases.Go(func() { t.Run(tap+", "+rotation+", "+wider, check) })
			}
		}
	}
}

func TestNewFileWithTextOfDepartedFile(t *testing.T) {
	e := &fakeRole{t: t, dir: t.TempDir()}
	e.changeFiles("write a.x ping/")
	e.run(e.newTap("glob *.x"))
	e.changeFiles("remove a.x;write b.x 1/")
	e.run(e.newTap("glob *.x"))
	e.changeFiles("write c.y ping/")
	later := time.Now().Add(time.Second) // File timestamps are coarse.
	if err := os.Chtimes(filepath.Join(e.dir, "c.y"), later, later); err != nil {
		t.Fatal(err)
	}
	if got := e.run(e.newTap("glob *")); got != "ping" {
		t.Errorf("got %q, want ping", got)
	}
}

func TestLineFollowerRecordsDepartedFiles(t *testing.T) {
	e := &fakeRole{t: t, dir: t.TempDir()}
	e.changeFiles("write a.log 1/")
	e.run(e.newTap("tail a.log"))
	e.changeFiles("append a.log 2/;gzip a.log a.log.1.gz;write a.log 3/")
	claim := &e.claims[0]
	tap := taptest.Must(NewFollowTap(claim.Partition, text.Config{})).(stream.RereadTap)
	r := taptest.Must(tap.SkipHistory(claim.ReadHistory).Open(t.Context(), claim.Partition, nil))
	defer r.Close()
	for line := ""; line != "3"; {
		out, at, err := r.Next(t.Context())
		if err != nil && !errors.Is(err, stream.ErrGap) {
			t.Fatal(err)
		}
		line = string(out.Body)
		claim.Position = slices.Clone(at)
	}
	can := connector.ReaderCapabilitiesOf(r)
	if can.Interim() != nil {
		t.Error("the ledger has a file whose lines are not acked")
	}
	can.Acks.Acked(claim.Position)
	claim.ReadHistory = can.Interim()
	claim.Acked = true
	if got := e.run(e.newTap("glob a*")); got != "" {
		t.Errorf("a wider glob reads %q again", got)
	}
}

func TestRangesWithGapsAreRejected(t *testing.T) {
	e := &fakeRole{t: t, dir: t.TempDir()}
	e.changeFiles("write a 1/2/3/4/5/6/")
	e.run(e.newTap("ranges a"))
	e.claims = slices.Delete(e.claims, 1, 2)
	if got := e.run(e.newTap("file a")); !strings.Contains(got, "with gaps between them") || !strings.HasSuffix(got, "--from-start") {
		t.Errorf("got %q, want a refusal", got)
	}
}

func TestEditsOfObjectPatterns(t *testing.T) {
	s := &memoryStore{texts: map[string]string{"a.x": "1\n2\n3\n4\n", "b.y": "5\n"}}
	e := &fakeRole{t: t}
	for _, step := range []struct {
		pattern string
		shared  bool
		want    string
	}{{"*.x", false, "1 2 3 4"}, {"*", true, "5"}, {"a*", true, ""}, {"[ab]*", false, ""}} {
		tap := s.newTap(text.Config{Shared: step.shared}, step.pattern)
		tap.Objects.RangeBytes = 3
		if got := e.run(tap); got != step.want {
			t.Fatalf("%s reads %q, want %q", step.pattern, got, step.want)
		}
	}
}

// A pass is killed after every possible number of records. After its directory has moved, it must continue with the
// same records. Under a wider pattern, it must continue after those that were read.
func TestUnfinishedPassAfterAnEdit(t *testing.T) {
	all := strings.Fields("1 2 3 4 5")
	for _, script := range []string{"mv", "cp", "cp;write 0.x 0/", ""} {
		e := &fakeRole{t: t, dir: filepath.Join(t.TempDir(), "p")}
		e.changeFiles("write a.x 1/2;write b.x 3/;write c.x 4/5/;write a.y 6/")
		old := e.newTap("glob *.x").(*filesTap)
		marks := readPartition(t, old.SkipHistory(nil), old.Partition, nil).positions
		e.changeFiles(script)
		for i, mark := range marks {
			r := connector.PartitionProgress{Partition: old.Partition, Position: mark, Acked: true}
			if script == "" {
				wider := e.newTap("glob *").(*filesTap)
				e.claims = []fakeClaim{{PartitionProgress: connector.PartitionProgress{Partition: r.Partition, ReadHistory: taptest.Must(wider.Migrator().AckedHistory(t.Context(), r))}}}
				if got, want := e.run(wider), strings.Join(append(slices.Clone(all[i+1:]), "6"), " "); got != want {
					t.Errorf("after %d records, a wider glob reads %q, want %q", i+1, got, want)
				}
				continue
			}
			h := readPartition(t, e.newTap("glob *.x").(*filesTap).Migrator().ResumePrevious(t.Context(), e.dir, r), r.Partition, mark)
			if !strings.Contains(script, "write") {
				h.expectBodies(t, strings.Join(all[i+1:], " "))
			} else if !errors.Is(h.err, stream.ErrReset) {
				t.Errorf("after %d records, a new file among the copies gives %v, want a reset", i+1, h.err)
			}
		}
	}
}

func FuzzSpelling(f *testing.F) {
	f.Add("/a/*.x /b/{c,d}#7", []byte{'w'})
	f.Add("/a[3-)", filepos.AppendCountPosition(nil, 1, 2))
	h := positionMigrator{tap: newSingleFileTap("/a", text.Config{}), format: readhistory.Format}
	f.Fuzz(func(_ *testing.T, partition string, stored []byte) {
		dirAndAncestors(h.parsePartitionName(partition).baseDir())
		h.Classify(connector.PartitionProgress{Partition: partition, ReadHistory: stored, Position: stored})
	})
}
