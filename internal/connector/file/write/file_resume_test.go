package write

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"weir/internal/connector/file/diskio"
	"weir/stream"
)

// sinkEnd says how far a sink got before it stopped.
type sinkEnd int

const (
	stoppedInWrite    sinkEnd = iota // before its last write was synced
	stoppedAfterWrite                // after that, so a further write may have begun
	closed
)

// rewindJournal makes the journal of a closed sink look as it did at that point.
func rewindJournal(t *testing.T, path string, end sinkEnd) {
	t.Helper()
	j := newJournal(diskio.OS{}, path)
	defer j.close()
	_, lastEntry, _, err := j.replay()
	if err != nil {
		t.Fatal(err)
	}
	switch j.acceptEntry(lastEntry); end {
	case stoppedInWrite:
		err = j.discardEntry()
	case stoppedAfterWrite:
		err = j.writeSyncMarker()
	}
	if err != nil {
		t.Fatal(err)
	}
}

// Changes that another process makes between two runs of the sink are kept and logged, also across a reboot, while the
// sink's own torn writes are truncated. A last write whose bytes are missing or changed does not enter the dedup set.
func TestResumeAfterFileChanged(t *testing.T) {
	const (
		truncated = "truncated unacked output, which will be redelivered"
		kept      = "another process has written to the output: its data is kept"
		shorter   = "the output is shorter than what was written: the missing records will not be redelivered"
	)
	for _, tc := range []struct {
		name     string
		end      sinkEnd
		content  string // the file's content before the restart
		rebooted bool
		want     string
		wantSeen string // which of the records a and b are in the dedup set afterwards
		wantLog  string
	}{
		{"nothing", closed, "a\nb\n", false, "a\nb\nnew\n", "ab", ""},
		{"nothing, power cut", stoppedAfterWrite, "a\nb\n", true, "a\nb\nnew\n", "ab", ""},
		{"a torn write, power cut", stoppedAfterWrite, "a\nb\nc", true, "a\nb\nnew\n", "ab", truncated},
		{"a write that was not acked, power cut", stoppedAfterWrite, "a\nb\nc\n", true, "a\nb\nnew\n", "ab", truncated},
		{"bytes that never came, power cut", stoppedInWrite, "a\n\x00\x00", true, "a\nnew\n", "a", truncated},
		{"the last write is gone in part", stoppedInWrite, "a\nb", false, "a\nnew\n", "a", truncated},
		{"the last write is gone", stoppedInWrite, "a\n", false, "a\nnew\n", "a", ""},
		{"others wrote", closed, "a\nb\ntheirs\n", false, "a\nb\ntheirs\nnew\n", "ab", kept},
		{"others wrote after a kill", stoppedAfterWrite, "a\nb\ntheirs\n", false, "a\nb\ntheirs\nnew\n", "ab", kept},
		{"others wrote, reboot", closed, "a\nb\ntheirs\n", true, "a\nb\ntheirs\nnew\n", "ab", kept},
		{"others wrote no end", closed, "a\nb\ntheirs", false, "a\nb\ntheirs\nnew\n", "ab", kept},
		{"others wrote over the last", closed, "a\nB\n", false, "a\nB\nnew\n", "a", kept},
		{"others wrote over the last, reboot", closed, "a\nB\n", true, "a\nB\nnew\n", "a", kept},
		{"others wrote over the last, power cut", stoppedAfterWrite, "a\nB\n", true, "a\nB\nnew\n", "a", kept},
		{"others inserted a line, power cut", stoppedAfterWrite, "x\na\nb\n", true, "x\na\nb\nnew\n", "a", kept},
		{"others shortened the last", closed, "a\nb", false, "a\nb\nnew\n", "a", shorter},
		{"others shortened the last, power cut", stoppedAfterWrite, "a\nb", true, "a\nb\nnew\n", "a", shorter},
		{"others removed the last", closed, "a\n", false, "a\nnew\n", "a", shorter},
		{"no journal", closed, "a\nb\n", false, "a\nb\nnew\n", "", "cannot tell which records the output contains"},
		{"emptied", closed, "", false, "new\n", "a", shorter},
		{"emptied, power cut", stoppedInWrite, "", true, "new\n", "a", shorter},
	} {
		t.Run(tc.name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "out")
			runSinkOnce(t, path, "one", true, "a", "b")
			rewindJournal(t, path, tc.end)
			if err := os.WriteFile(path, []byte(tc.content), 0o644); err != nil {
				t.Fatal(err)
			}
			if tc.name == "no journal" {
				if err := os.Remove(newJournal(nil, path).path); err != nil {
					t.Fatal(err)
				}
			}
			boot := "one"
			if tc.rebooted {
				boot = "two"
			}
			for restart := range 2 {
				seen, logs := runSinkOnce(t, path, boot, false, "new")
				if got, _ := os.ReadFile(path); string(got) != tc.want+strings.Repeat("new\n", restart) {
					t.Errorf("life %d: it holds %q, want %q", 2+restart, got, tc.want)
				}
				if want := tc.wantSeen + strings.Repeat("new", restart); seen != want {
					t.Errorf("life %d: it had %q, want %q", 2+restart, seen, want)
				}
				if restart == 0 && (tc.wantLog == "" && logs != "" || !strings.Contains(logs, tc.wantLog)) {
					t.Errorf("it said %q, want %q", logs, tc.wantLog)
				}
			}
		})
	}
}

// The rollback of a failed Write is not synced, so a power failure can bring its text back although the sink was closed.
func TestCloseAfterFailedWrite(t *testing.T) {
	disk := &crashDisk{rnd: rand.New(rand.NewPCG(1, 1)), files: make(map[string]*crashInode)}
	open := func(bootID string, fresh bool) stream.Sink {
		s, err := OpenFile(FileConfig{Path: "out", Disk: disk, bootID: bootID})
		if err == nil {
			err = beginSink(t, s, fresh)
		}
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	s := open("one", true)
	disk.fullAt, disk.freeAt = disk.ops+2, disk.ops+3 // The entry is written, and the text fails.
	if err := s.Write(t.Context(), makeRecords("a"), stream.Seen{Source: 1}); err == nil {
		t.Fatal("the write has succeeded, want a full disk")
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	disk.files["out"].data = []byte("a\n")
	defer open("two", false).Close()
	if got := disk.files["out"].data; len(got) > 0 {
		t.Errorf("it holds %q, want nothing", got)
	}
}

// If another process changes the file while the sink has it open, new text must not go into an unlinked file, follow a
// hole, or overwrite the other process's text.
func TestFileChangedBetweenWrites(t *testing.T) {
	for _, tc := range []struct {
		name    string
		alter   func(path string) error
		want    string
		wantLog string
	}{
		{"emptied", func(path string) error { return os.Truncate(path, 0) }, "c\nd\n", "the output is shorter"},
		{"cut", func(path string) error { return os.Truncate(path, 3) }, "a\nb\nc\nd\n", "the output is shorter"},
		{"removed", os.Remove, "c\nd\n", "the output is shorter"},
		{"moved", func(path string) error { return os.Rename(path, path+".1") }, "c\nd\n", "the output is shorter"},
		{"written to", func(path string) error { return os.WriteFile(path, []byte("a\nb\ntheirs\n"), 0o644) }, "a\nb\ntheirs\nc\nd\n", "another process has written"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			var log bytes.Buffer
			path := filepath.Join(t.TempDir(), "out")
			s, err := OpenFile(FileConfig{Path: path, Log: slog.New(slog.NewTextHandler(&log, nil))})
			if err != nil {
				t.Fatal(err)
			}
			write := func(line string) {
				if err := s.Write(t.Context(), makeRecords(line), stream.Seen{Source: 1, Bytes: []byte(line)}); err != nil {
					t.Fatal(err)
				}
			}
			write("a")
			write("b")
			if err := tc.alter(path); err != nil {
				t.Fatal(err)
			}
			write("c")
			write("d")
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
			if got, _ := os.ReadFile(path); string(got) != tc.want {
				t.Errorf("it holds %q, want %q", got, tc.want)
			}
			if got := log.String(); strings.Count(got, "level=WARN") != 1 || !strings.Contains(got, tc.wantLog) {
				t.Errorf("it said %q, want one %q", got, tc.wantLog)
			}
			if seen, logs := runSinkOnce(t, path, "one", false); seen != "abcd" || logs != "" {
				t.Errorf("the next life had %q and said %q, want abcd and nothing", seen, logs)
			}
		})
	}
}

// runSinkOnce opens a sink, writes each line in a separate Write that also adds the line to the dedup set of source 1,
// and closes the sink. It returns the dedup set that was loaded at the start, and the log.
func runSinkOnce(t *testing.T, path, bootID string, fresh bool, lines ...string) (loaded, logs string) {
	t.Helper()
	var log bytes.Buffer
	s, err := OpenFile(FileConfig{Path: path, Disk: diskio.OS{}, bootID: bootID, Log: slog.New(slog.NewTextHandler(&log, nil))})
	if err != nil {
		t.Fatal(err)
	}
	if err := beginSink(t, s, fresh); err != nil {
		t.Fatal(err)
	}
	seen, err := s.Load(t.Context(), 1)
	if err != nil {
		t.Fatal(err)
	}
	for _, line := range lines {
		if err := s.Write(t.Context(), makeRecords(line), stream.Seen{Source: 1, Bytes: []byte(line)}); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	return string(seen), log.String()
}

// The journal keeps each source's dedup set from its last snapshot on, and stays small however long the run is.
func TestJournalCompactionKeepsDedupSets(t *testing.T) {
	path := filepath.Join(t.TempDir(), "out")
	open := func(fresh bool) *fileSink {
		s, err := OpenFile(FileConfig{Path: path})
		if err != nil {
			t.Fatal(err)
		}
		s.(*fileSink).journal.minCompactBytes = 1000
		if err := beginSink(t, s, fresh); err != nil {
			t.Fatal(err)
		}
		return s.(*fileSink)
	}
	s := open(true)
	want := make([]string, 5)
	maxSize := int64(0)
	for i := range 500 {
		source := i % len(want)
		seen := stream.Seen{Source: uint64(source), Bytes: []byte{byte(i), byte(i >> 8)}, Whole: i%70 < 5}
		if seen.Whole {
			want[source] = ""
		}
		want[source] += string(seen.Bytes)
		if err := s.Write(t.Context(), makeRecords("x"), seen); err != nil {
			t.Fatal(err)
		}
		maxSize = max(maxSize, s.journal.size)
		if i%97 == 0 {
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
			s = open(false)
		}
	}
	defer s.Close()
	for source := range want {
		if got, err := s.Load(t.Context(), uint64(source)); err != nil || string(got) != want[source] {
			t.Errorf("source %d: %d bytes, want %d, %v", source, len(got), len(want[source]), err)
		}
	}
	if maxSize > 10_000 {
		t.Errorf("the journal grew to %d bytes", maxSize)
	}
	for source := range uint64(6 * maxDedupSources) { // These sources never write again.
		e := journalEntry{kind: entryDelta, source: 100 + source, endOffset: s.size}
		if err := s.journal.writeEntry(&e); err != nil {
			t.Fatal(err)
		}
		if s.journal.acceptEntry(&e); s.journal.needsCompaction() {
			s.compactJournal()
		}
	}
	if n := len(s.journal.liveBySource); n > 3*maxDedupSources || s.fatalErr != nil {
		t.Errorf("%d sources are kept, %v", n, s.fatalErr)
	}
	if left, _ := filepath.Glob(filepath.Join(filepath.Dir(path), "*")); len(left) != 2 {
		t.Errorf("the file and its journal are %q", left)
	}
}

// BenchmarkFile measures a Write of one record, and a Write of the largest batch that a handler receives.
func BenchmarkFile(b *testing.B) {
	for _, n := range []int{1, 4096} {
		b.Run(fmt.Sprint(n, " records"), func(b *testing.B) {
			s, err := OpenFile(FileConfig{Path: filepath.Join(b.TempDir(), "out")})
			if err != nil {
				b.Fatal(err)
			}
			defer s.Close()
			rs := makeRecords(slices.Repeat([]string{strings.Repeat("x", 127)}, n)...)
			seen := stream.Seen{Source: 1, Bytes: make([]byte, 30+4*n)}
			b.SetBytes(int64(128 * n))
			for b.Loop() {
				seen.Whole = !seen.Whole
				if err := s.Write(b.Context(), rs, seen); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// If the journal cannot be written next to the file, Begin fails with an error that names the journal.
func TestBeginFailsIfJournalCannotBeWritten(t *testing.T) {
	path := filepath.Join(t.TempDir(), "out")
	s, err := OpenFile(FileConfig{Path: path})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	blocked := newJournal(nil, path).path + ".new"
	if err := os.Mkdir(blocked, 0o700); err != nil {
		t.Fatal(err)
	}
	err = beginSink(t, s, true)
	if _, ok := errors.AsType[*stream.ConfigError](err); !ok || stream.ExitCode(err) != 74 || err.Error() != "write "+blocked+": is a directory" {
		t.Errorf("code %d: %v", stream.ExitCode(err), err)
	}
}

// If the path is a symlink, such as /dev/stdout, the journal goes next to its target.
func TestJournalIsNextToSymlinkTarget(t *testing.T) {
	dir := t.TempDir()
	path, link := filepath.Join(dir, "out"), filepath.Join(t.TempDir(), "link")
	if err := os.Symlink(path, link); err != nil {
		t.Fatal(err)
	}
	runSinkOnce(t, link, "one", true, "a")
	if seen, _ := runSinkOnce(t, path, "one", false, "b"); seen != "a" {
		t.Errorf("it had %q", seen)
	}
	if got, _ := os.ReadFile(path); string(got) != "a\nb\n" {
		t.Errorf("it holds %q", got)
	}
	if _, err := os.Stat(newJournal(nil, path).path); err != nil {
		t.Error(err)
	}
}

// After Next, the sink continues in another file with the same dedup set. The old file's journal stays valid, so that a
// sink that crashed before the switch was durable can resume there.
func TestNextCarriesDedupSetToNewFile(t *testing.T) {
	dir := t.TempDir()
	first, second := filepath.Join(dir, "first"), filepath.Join(dir, "second")
	open := func(path string) stream.Sink {
		t.Helper()
		s, err := OpenFile(FileConfig{Path: path})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { s.Close() })
		return s
	}
	s := open(first)
	write := func(body string) {
		t.Helper()
		if err := s.Write(t.Context(), makeRecords(body), stream.Seen{Source: 1, Bytes: []byte(body)}); err != nil {
			t.Fatal(err)
		}
	}
	write("a")
	if err := s.(*fileSink).Next(second); err != nil {
		t.Fatal(err)
	}
	write("b")
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]struct{ text, seen string }{first: {"a\n", "a"}, second: {"b\n", "ab"}} {
		s = open(path)
		if err := s.(stream.FileSink).Begin(t.Context(), false); err != nil {
			t.Fatal(err)
		}
		seen, err := s.Load(t.Context(), 1)
		text, _ := os.ReadFile(path)
		if string(seen) != want.seen || string(text) != want.text || err != nil {
			t.Errorf("%s has %q and has seen %q: %v", filepath.Base(path), text, seen, err)
		}
	}
}
