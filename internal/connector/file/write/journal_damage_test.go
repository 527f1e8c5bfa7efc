package write

import (
	"bytes"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"weir/internal/connector/file/diskio"
	"weir/stream"
)

// Corruption anywhere in the journal must neither lose nor duplicate an acked line. The sink stops instead.
func TestDamagedJournalStopsSink(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "out")
	runSinkOnce(t, path, "one", true, "a", "b", "c")
	read := func(path string) []byte {
		f, err := diskio.OS{}.Open(path)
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
	journal := newJournal(nil, path).path
	intact := read(journal)
	check := func(name, boot string, damaged []byte) (output string) {
		t.Helper()
		disk := &crashDisk{files: map[string]*crashInode{path: {data: []byte("a\nb\nc\n")}, journal: {data: damaged}}}
		var log bytes.Buffer
		s, err := OpenFile(FileConfig{Path: path, Disk: disk, bootID: boot, Log: slog.New(slog.NewTextHandler(&log, nil))})
		if err != nil {
			t.Fatal(err)
		}
		if err := beginSink(t, s, false); err != nil {
			if got := string(disk.files[path].data); stream.ExitCode(err) != 78 || got != "a\nb\nc\n" {
				t.Errorf("%s, boot %s: it holds %q after %v", name, boot, got, err)
			}
			return err.Error()
		}
		seen, err := s.Load(t.Context(), 1)
		if err != nil || len(seen) != 3 {
			t.Errorf("%s, boot %s: it has seen %q, %v", name, boot, seen, err)
		}
		if err := s.Write(t.Context(), makeRecords("d"), stream.Seen{Source: 1, Bytes: []byte("d")}); err != nil {
			t.Errorf("%s, boot %s: %v", name, boot, err)
		}
		if got := string(disk.files[path].data); got != "a\nb\nc\nd\n" {
			t.Errorf("%s, boot %s: it holds %q then", name, boot, got)
		}
		return log.String()
	}
	for _, boot := range []string{"one", "two"} {
		if output := check("nothing", boot, slices.Clone(intact)); output != "" {
			t.Errorf("a journal that is whole: %s", output)
		}
		markerOffset := len(intact) - entryHeaderBytes - entryFixedBytes // The final sync marker holds no data, so damage to it is harmless.
		for offset := range intact {
			for _, flip := range []byte{1, 1 << 7, 1<<8 - 1} {
				b := slices.Clone(intact)
				b[offset] ^= flip
				output := check(fmt.Sprintf("byte %d is xored with %#x", offset, flip), boot, b)
				if damaged := strings.Contains(output, "is damaged"); damaged != (offset < markerOffset) {
					t.Errorf("byte %d is xored with %#x, boot %s: it said %q", offset, flip, boot, output)
				}
			}
		}
		b := slices.Clone(intact)
		clear(b[60:150])
		check("some bytes are zeros", boot, b)
	}
}
