package perrecord

import (
	"bytes"
	"encoding/binary"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/zeebo/xxh3"

	"weir/internal/connector"
	"weir/internal/connector/filetable"
	"weir/internal/connector/taptest"
	"weir/internal/record/brokermsg"
	"weir/stream"
)

// claimRig writes the results of input files to a directory, each time through a new sink.
type claimRig struct {
	t        *testing.T
	env      connector.SinkEnv
	template string
	log      bytes.Buffer
}

func newClaimRig(t *testing.T, template string) *claimRig {
	r := &claimRig{t: t, template: template}
	r.env.Env = connector.Env{Pipeline: "p", Role: "out", Dir: t.TempDir(), DataDir: t.TempDir(), Log: slog.New(slog.NewTextHandler(&r.log, nil))}
	r.env.FileTable, r.env.FileTaps = filetable.New(r.env.DataDir, "p", r.env.Dir), []string{"in"}
	return r
}

// result creates an input file, and returns a record with body as its result.
func (r *claimRig) result(input string, version filetable.Version, body string) stream.Record {
	_, inPattern, _ := strings.Cut(input, "/")
	record := fileRecord(filepath.Dir(inPattern), filepath.Base(input), body)
	record.Header["path"], record.Key = taptest.WriteFile(r.t, r.env.Dir, input, ""), []byte("a")
	record.Header[filetable.HeaderVersion] = version.String()
	return record
}

func (r *claimRig) write(records ...stream.Record) error {
	sink, err := OpenDirectory(DirectoryConfig{Path: r.env.Dir + "/out", Name: r.template})
	if err == nil {
		sink, err = ClaimNames(sink.(NamingSink), r.template, nil, r.env)
	}
	r.must(err)
	defer sink.Close()
	return sink.Write(r.t.Context(), records, stream.Seen{})
}

func (r *claimRig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *claimRig) output(name string) string {
	text, _ := os.ReadFile(r.env.Dir + "/out/" + name)
	return string(text)
}

// TestClaimsOutliveTheRun writes the result of in/a.pdf, and then a second result of the same name.
func TestClaimsOutliveTheRun(t *testing.T) {
	first, older, newer := filetable.Version{ReadAt: 5, Digest: 1}, filetable.Version{ReadAt: 4, Digest: 2}, filetable.Version{ReadAt: 6, Digest: 3}
	for _, c := range []struct {
		name, template, input string
		version               filetable.Version
		removed               string
		unacked, replayed     bool
		want                  string // the output
		rejected, warns       bool
	}{
		{name: "another extension", template: "{stem}", input: "in/a.docx", version: newer, want: "first", rejected: true},
		{name: "another directory", template: "{stem}", input: "in/x/a.pdf", version: newer, want: "first", rejected: true},
		{name: "another pattern", template: "{dir}/{stem}", input: "card/a.pdf", version: newer, want: "first", rejected: true},
		{name: "a constant name", template: "a", input: "in/b.pdf", version: newer, want: "first", rejected: true},
		{name: "a copy", template: "{stem}", input: "in/a.docx", version: first, want: "first", rejected: true},
		{name: "the only result of a deleted input", template: "{stem}", input: "in/a.docx", version: newer, removed: "in/a.pdf", want: "first", rejected: true},
		{name: "renamed input", template: "{stem}", input: "in/a.docx", version: first, removed: "in/a.pdf", want: "second"},
		{name: "changed input", template: "{stem}", input: "in/a.pdf", version: newer, want: "second"},
		{name: "older version", template: "{stem}", input: "in/a.pdf", version: older, want: "first", warns: true},
		{name: "dead letter of an older release", template: "{stem}", input: "in/a.pdf", replayed: true, want: "first", warns: true},
		{name: "tap of an older release", template: "{stem}", input: "in/a.pdf", want: "second"},
		{name: "removed output", template: "{stem}", input: "in/a.docx", version: newer, removed: "out/a", want: "second"},
		{name: "output in progress", template: "{stem}", input: "in/a.docx", version: newer, removed: "out/a", unacked: true, rejected: true},
		{name: "same key", template: "{key}", input: "in/b.pdf", version: newer, want: "second", warns: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newClaimRig(t, c.template)
			r.must(r.write(r.result("in/a.pdf", first, "first")))
			if c.removed != "" {
				r.must(os.Remove(r.env.Dir + "/" + c.removed))
			}
			if c.unacked {
				r.must(r.env.FileTable.Update(func(tx *filetable.Tx) {
					tx.PutInput("in", r.env.Dir+"/in/a.pdf", filetable.Input{Status: filetable.Sent})
				}))
			}
			second := r.result(c.input, c.version, "second")
			if c.replayed {
				second.Header[brokermsg.HeaderDeadLetterID] = "1"
			}
			err := r.write(second)
			if got := r.output("a"); (err != nil) != c.rejected || got != c.want || (r.log.Len() > 0) != c.warns {
				t.Errorf("got the error %v, the output %q and the log %q", err, got, &r.log)
			}
		})
	}
}

// Two names that differ in letter case collide only if the disk takes them for one file. A hard link stands in for such a disk.
func TestNamesThatDifferInCase(t *testing.T) {
	for _, isOneFile := range []bool{false, true} {
		r := newClaimRig(t, "{name}")
		r.must(r.write(r.result("in/Berlin", filetable.Version{Digest: 1}, "first")))
		if r.output("berlin") != "" && !isOneFile {
			continue // This disk does ignore case.
		} else if r.output("berlin") == "" && isOneFile {
			r.must(os.Link(r.env.Dir+"/out/Berlin", r.env.Dir+"/out/berlin"))
		}
		err := r.write(r.result("in/berlin", filetable.Version{Digest: 2}, "second"))
		if got := r.output("berlin"); (err != nil) != isOneFile || (got == "first") != isOneFile {
			t.Errorf("one file %t: got the error %v and the output %q", isOneFile, err, got)
		}
	}
}

func TestCollisionWithinABatch(t *testing.T) {
	r := newClaimRig(t, "{stem}")
	err := r.write(r.result("in/a.pdf", filetable.Version{Digest: 1}, "first"), r.result("in/a.docx", filetable.Version{Digest: 2}, "second"))
	if got := r.output("a"); err == nil || got != "first" {
		t.Errorf("got the error %v and the output %q, want a rejection and the first", err, got)
	}
}

func TestOwnersOfRelease060(t *testing.T) {
	for input, rejected := range map[string]bool{"in/a.pdf": false, "in/a.docx": true} {
		r := newClaimRig(t, "{stem}")
		var entry []byte
		for _, text := range []string{"a", "./a.pdf", "in/a.pdf"} {
			entry = binary.LittleEndian.AppendUint64(entry, xxh3.HashString(text))
		}
		taptest.WriteFile(t, r.env.DataDir, "output-names/p/out", string(entry))
		taptest.WriteFile(t, r.env.Dir, "out/a", "first")
		if err := r.write(r.result(input, filetable.Version{Digest: 1}, "second")); (err != nil) != rejected {
			t.Errorf("%s: got the error %v", input, err)
		}
	}
}
