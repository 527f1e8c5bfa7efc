package keysplit

import (
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"weir/internal/base/fieldpath"
	"weir/internal/record/document"
	"weir/internal/tier"
	"weir/stream/wire"
	"weir/topology"
)

func init() { tier.SeedRapid() }

func TestExtractKey(t *testing.T) {
	for _, c := range []struct{ key, sep, line, want string }{
		{"field:1", "", "one two", "one"},
		{"field:2", "", "  one \t two  three", "two"},
		{"field:3", "", "one two ", ""},
		{"field:1", "", "", ""},
		{"field:2", ",", "one,two,three", "two"},
		{"field:2", ",", "one,,three", ""},
		{"field:4", ",", "one,two,three", ""},
		{"field:2", "::", "one::two", "two"},
		{"json:user.id", "", `{"id": 1, "user": {"id": "x\n7"}}`, "x\n7"},
		{"json:id", "", `{"id": 17}`, "17"},
		{"json:id", "", `{"id": null}`, ""},
		{"json:id", "", `no JSON`, ""},
		{"json:id", "", "\ufeff{\"id\": 1.0}\r", "1"},
		{"json:service.name", "", `{"service.name": "a"}`, "a"},
		{`json:."@a b"`, "", `{"@a b": "a"}`, "a"},
		{"field:1", "", "\ufeffone\r", "one"},
		{"field:2", ",", "one,two\r", "two"},
		{"line", "", "\ufeffone two\r", "one two"},
		{"header:x", "", "one", "of x"},
		{"header:y", "", "one", ""},
		{"line", "", "one two", "one two"},
	} {
		k, err := topology.ParseKey(c.key)
		if err != nil {
			t.Fatal(err)
		}
		k.Sep = c.sep
		r := wire.Record{Header: map[string]string{"x": "of x"}}
		if got := string(new(Splitter).extractKey(&k, &r, []byte(c.line))); got != c.want {
			t.Errorf("key %v of %q is %q, not %q", k, c.line, got, c.want)
		}
	}
}

// The parts of a record contain all its lines, with the lines of each key in order. Each part has its own ID path, and
// exactly one is marked as last if the record is.
func TestSplitPreservesLinesAndOrder(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	rapid.Check(t, func(t *rapid.T) {
		lines := rapid.SliceOfN(rapid.StringMatching(`[a-c]{0,2}( [0-9])?`), 1, 40).Draw(t, "lines")
		r := wire.Record{Path: rapid.Uint64().Draw(t, "path"), Body: []byte(strings.Join(lines, "\n"))}
		k := topology.Key{Kind: topology.KeyField, Field: 1}
		var c Splitter
		parts := c.Split(&k, &r)
		paths := make(map[uint64]bool)
		byKey := make(map[string][]string)
		lasts := 0
		for _, p := range parts {
			paths[p.Path] = true
			lasts += int(p.Path & 1)
			if !p.Keyed {
				t.Fatal("a part without a slot")
			}
			for line := range strings.SplitSeq(string(p.Body), "\n") {
				key := string(new(Splitter).extractKey(&k, &r, []byte(line)))
				if other, _ := (&Splitter{}).SlotAndLane(&k, &r, []byte(line)); other != p.Slot {
					t.Fatalf("%q is in slot %d, its key has %d", line, p.Slot, other)
				}
				byKey[key] = append(byKey[key], line)
			}
		}
		if len(paths) != len(parts) || lasts != int(r.Path&1) {
			t.Fatalf("%d parts have %d paths, %d of them last", len(parts), len(paths), lasts)
		}
		for _, line := range lines {
			key := string(new(Splitter).extractKey(&k, &r, []byte(line)))
			if len(byKey[key]) == 0 || byKey[key][0] != line {
				t.Fatalf("of key %q comes %q, not %q", key, byKey[key], line)
			}
			byKey[key] = byKey[key][1:]
		}
		for key, more := range byKey {
			if len(more) > 0 {
				t.Fatalf("of key %q there is more: %q", key, more)
			}
		}
	})
}

func TestSingleKeyRecordIsNotSplit(t *testing.T) {
	for _, c := range []struct {
		key, body string
		file      bool
	}{
		{"header:x", "a\nb\nc", false},
		{"json:id", "{\n\"id\": 1\n}", false},
		{"json:id", "\ufeff{\r\n\"id\": 1\r\n}\r", false},
		{"field:1", "{\n\"id\": 1\n}", false},
		{"field:1", "a 1\na 2\na 3", false},
		{"field:1", "a\nb\nc", true},
	} {
		k, err := topology.ParseKey(c.key)
		if err != nil {
			t.Fatal(err)
		}
		k.Whole = c.file
		r := wire.Record{Path: 7, Body: []byte(c.body), Header: document.Mark([]byte(c.body), nil, "")}
		parts := new(Splitter).Split(&k, &r)
		if len(parts) != 1 || parts[0].Path != 7 || !slices.Equal(parts[0].Body, r.Body) {
			t.Errorf("%q with key %s leaves as %d records", c.body, c.key, len(parts))
		}
	}
}

// A line that is not text, or not JSON, must not cause the following lines to go to a node other than the owner of
// their keys.
func TestMalformedLineDoesNotAffectOthers(t *testing.T) {
	for _, c := range []struct{ key, odd, line string }{
		{"line", "\x00", "b"},
		{"json:id", "no JSON", `{"id":1}`},
	} {
		k, err := topology.ParseKey(c.key)
		if err != nil {
			t.Fatal(err)
		}
		alone := wire.Record{Body: []byte(c.line)}
		want := new(Splitter).Split(&k, &alone)[0].Slot
		block := wire.Record{Body: []byte(c.odd + "\n" + c.line)}
		parts := new(Splitter).Split(&k, &block)
		if !slices.ContainsFunc(parts, func(p wire.Record) bool { return p.Slot == want && string(p.Body) == c.line }) {
			t.Errorf("%s: %q behind %q leaves in %d parts, none of them for its key", c.key, c.line, c.odd, len(parts))
		}
	}
}

// Versions of weir compute different keys for some lines. An assembling role must not combine parts from two different
// splits of a block.
func TestPartsOfDifferentSplitsConflict(t *testing.T) {
	r := wire.Record{Body: []byte("a x\nb x\nb y"), SequencePath: []byte{0}}
	one := new(Splitter).Split(&topology.Key{Kind: topology.KeyField, Field: 1}, &r)
	other := new(Splitter).Split(&topology.Key{Kind: topology.KeyField, Field: 2}, &r)
	if len(one) != 2 || len(other) != 2 || slices.Equal(one[1].SequencePath, other[1].SequencePath) {
		t.Errorf("the parts are %+v and %+v", one, other)
	}
}

func TestLinesWithoutKeyAreCounted(t *testing.T) {
	for _, c := range []struct{ key, body, near string }{
		{"json:id", "{\"id\":1}\n\r\n{}\n\n{\"ID\":1}", "json:.ID"},
		{"field:2", "a b\n\na,b\nc,d", `field:2 with the separator ","`},
	} {
		k, _ := topology.ParseKey(c.key)
		stats, r, cut := fieldpath.Count{}, wire.Record{Body: []byte(c.body)}, new(Splitter)
		cut.Split(&k, &r)
		if cut.AddKeyStats(&stats, &k, &r); stats.Lines != 3 || stats.Missing != 2 || stats.Near != c.near {
			t.Errorf("%s: counted %+v, want 2 of 3 and %s", c.key, stats, c.near)
		}
	}
}

func BenchmarkCut(b *testing.B) {
	line := "key-17 " + strings.Repeat("x", 120)
	for _, c := range []struct{ name, key, body string }{
		{"field", "field:1", line},
		{"json", "json:user.id", `{"user": {"name": "somebody", "id": 17}, "more": "` + strings.Repeat("x", 70) + `"}`},
		{"block", "field:1", strings.Repeat(line+"\nkey-18 a\nkey-19 b\n", 1000)},
	} {
		b.Run(c.name, func(b *testing.B) {
			k, _ := topology.ParseKey(c.key)
			r := wire.Record{Body: []byte(c.body)}
			b.SetBytes(int64(len(c.body)))
			b.ReportAllocs()
			var cut Splitter
			for b.Loop() {
				cut.Split(&k, &r)
			}
		})
	}
}
