package docbuffer

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"testing"
)

// sectionVectors is sdk/testdata/sections.json, which the tests of both runners read too.
type sectionVectors struct {
	Prefix string
	Valid  []struct {
		Name, Data, Text string
		Descriptor       json.RawMessage
	}
	Invalid map[string]string
}

func loadSectionVectors(t testing.TB) (vectors sectionVectors) {
	text, err := os.ReadFile("../../../sdk/testdata/sections.json")
	if err == nil {
		err = json.Unmarshal(text, &vectors)
	}
	if err != nil {
		t.Fatal(err)
	}
	return vectors
}

// validSection returns the table, the data and the body for a valid vector.
func (v *sectionVectors) validSection(i int) (table, data, body []byte) {
	data, _ = hex.DecodeString(v.Valid[i].Data)
	return fmt.Appendf(nil, `{"prefix":%q,"buffers":[%s]}`, v.Prefix, v.Valid[i].Descriptor), data, []byte(`"` + v.Prefix + `0"`)
}

func decodeSection(table, data, body []byte) ([]byte, *Set, error) {
	var r SectionReader
	if err := r.Read(append([]byte{SectionStart}, table...), bytes.NewReader(data)); err != nil {
		return nil, nil, err
	}
	return r.Decode(body, 1, nil)
}

func TestSectionVectors(t *testing.T) {
	vectors := loadSectionVectors(t)
	for i, v := range vectors.Valid {
		text, set, err := decodeSection(vectors.validSection(i))
		if b := set.Lookup(text); err != nil || b == nil || hex.EncodeToString(b.Data) != v.Data {
			t.Errorf("%s: got the buffer %v and the error %v, want the data %s", v.Name, b, err, v.Data)
		}
		if got, err := AppendText(nil, text, set); string(got) != v.Text || (err != nil) != (v.Text == "") {
			t.Errorf("%s: got the text %q and the error %v, want %q", v.Name, got, err, v.Text)
		}
	}
	for name, table := range vectors.Invalid {
		if _, err := parseTable([]byte(table)); err == nil {
			t.Errorf("%s: the table %s was accepted", name, table)
		}
	}
}

// FuzzSection checks that whatever is accepted survives being written and read again.
func FuzzSection(f *testing.F) {
	vectors := loadSectionVectors(f)
	for i := range vectors.Valid {
		table, data, body := vectors.validSection(i)
		f.Add(table, data, body)
	}
	for _, table := range vectors.Invalid {
		f.Add([]byte(table), []byte("data"), []byte("1"))
	}
	f.Fuzz(func(t *testing.T, table, data, body []byte) {
		text, set, err := decodeSection(table, data, body)
		if set = set.UsedBy(text); err != nil || set == nil || !json.Valid(text) {
			return
		}
		var w SectionWriter
		line, body := w.Encode(text, set)
		data = nil
		for b := range set.All() {
			data = append(data, b.Data...)
		}
		again, setAgain, err := decodeSection(line[1:len(line)-1], data, body)
		isSame := func(a, b *Buffer) bool { return a.ID == b.ID && bytes.Equal(a.Data, b.Data) }
		if err != nil || !bytes.Equal(again, text) || !slices.EqualFunc(slices.Collect(set.All()), slices.Collect(setAgain.All()), isSame) {
			t.Errorf("%q with %v came back as %q with %v: %v", text, set, again, setAgain, err)
		}
	})
}
