package write

import (
	"bytes"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"weir/stream"
)

// A journal that is damaged anywhere costs no line that was acked, and doubles none: the sink stops.
func TestDamagedJournal(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "out")
	writeAs(t, path, "one", true, "a", "b", "c")
	read := func(path string) []byte {
		f, err := systemDisk{}.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		length, _ := f.Size()
		b := make([]byte, length)
		if _, err := f.ReadAt(b, 0); err != nil {
			t.Fatal(err)
		}
		return b
	}
	journal := journalOf(nil, path).path
	whole := read(journal)
	check := func(name, boot string, damaged []byte) (told string) {
		t.Helper()
		disk := &tornDisk{names: map[string]*tornInode{path: {data: []byte("a\nb\nc\n")}, journal: {data: damaged}}}
		var log bytes.Buffer
		s, err := OpenFile(FileConfig{Path: path, Disk: disk, boot: boot, Log: slog.New(slog.NewTextHandler(&log, nil))})
		if err != nil {
			t.Fatal(err)
		}
		if err := begin(t, s, false); err != nil {
			if got := string(disk.names[path].data); stream.ExitCode(err) != 78 || got != "a\nb\nc\n" {
				t.Errorf("%s, boot %s: it holds %q after %v", name, boot, got, err)
			}
			return err.Error()
		}
		seen, err := s.Load(t.Context(), 1)
		if err != nil || len(seen) != 3 {
			t.Errorf("%s, boot %s: it has seen %q, %v", name, boot, seen, err)
		}
		if err := s.Write(t.Context(), records("d"), stream.Seen{Source: 1, Bytes: []byte("d")}); err != nil {
			t.Errorf("%s, boot %s: %v", name, boot, err)
		}
		if got := string(disk.names[path].data); got != "a\nb\nc\nd\n" {
			t.Errorf("%s, boot %s: it holds %q then", name, boot, got)
		}
		return log.String()
	}
	for _, boot := range []string{"one", "two"} {
		if told := check("nothing", boot, slices.Clone(whole)); told != "" {
			t.Errorf("a journal that is whole: %s", told)
		}
		last := len(whole) - entryHead - entryFixed // says nothing but that the one before is durable
		for at := range whole {
			for _, flip := range []byte{1, 1 << 7, 1<<8 - 1} {
				b := slices.Clone(whole)
				b[at] ^= flip
				told := check(fmt.Sprintf("byte %d is xored with %#x", at, flip), boot, b)
				if damaged := strings.Contains(told, "is damaged"); damaged != (at < last) {
					t.Errorf("byte %d is xored with %#x, boot %s: it said %q", at, flip, boot, told)
				}
			}
		}
		b := slices.Clone(whole)
		clear(b[60:150])
		check("some bytes are zeros", boot, b)
	}
}
