package docbuffer

import (
	"bytes"
	"fmt"
	"testing"
)

// typedRow returns a row with typed values, one of them as a name, and the JSON that it stands for.
func typedRow() (text []byte, _ *Set, json string) {
	m := NewMarker(7)
	value := func(t Type, detail, json string) []byte {
		return m.AppendValue(nil, t, AsParquet, detail, []byte(json))
	}
	const template = `{"at":%s,"sum":[%s],"by":{%s:%s},"note":"weir-typed:0123456789abcdefDp|2026-01-02"}`
	const at, member = `"2026-01-02 03:04:05+01"`, `["a=\"|",1]`
	text = fmt.Appendf(nil, template, value(Timestamp, "Europe/Paris,fold", at), value(Decimal, "2", "9.5"), value(Literal, "", `"1"`),
		value(EnumMember, "m:C:A", member))
	return text, NewSet(m.Buffer()), fmt.Sprintf(template, at, "9.5", `"1"`, member)
}

func TestTypedValuesHaveTheirJSON(t *testing.T) {
	text, s, want := typedRow()
	text, _, s = Unpack(Pack(text, nil, s))
	converted, err := AppendText(nil, text, s)
	for name, got := range map[string][]byte{
		"AppendText": converted, "Untyped": s.Untyped(text), "AppendSummary": AppendSummary(nil, text, s), "WithDigests": s.WithDigests(text),
	} {
		if string(got) != want || err != nil {
			t.Errorf("%s: got %s and error %v, want %s", name, got, err, want)
		}
	}
	if got := s.UntypedBytes(text); got != len(want) {
		t.Errorf("got a size of %d, want %d", got, len(want))
	}
}

func TestTypedValueNeedsItsMarker(t *testing.T) {
	m, other := NewMarker(1), NewMarker(2)
	reference, s := m.AppendValue(nil, Decimal, AsParquet, "2", []byte("9.5")), NewSet(m.Buffer())
	if want := `"weir-typed:` + string(m[len(typedPrefix):]) + `Nq2=9.5"`; string(reference) != want {
		t.Errorf("got the reference %s, want %s", reference, want)
	}
	v, ok := s.TypedValue(reference)
	if !ok || v.Type != Decimal || v.Spelling != AsParquet || string(v.Detail) != "2" || string(v.Text) != "9.5" || v.IsString {
		t.Errorf("got %+v and %t", v, ok)
	}
	if _, ok := NewSet(other.Buffer()).TypedValue(reference); ok {
		t.Error("a reference is valid with another marker")
	}
	if s.Marker(2) != m || new(Set).Marker(2) != other {
		t.Error("a set does not prefer its own marker to a new one")
	}
}

func FuzzTypedReferences(f *testing.F) {
	text, s, _ := typedRow()
	f.Add(text)
	f.Add(text[:40])
	f.Fuzz(func(t *testing.T, text []byte) {
		converted, err := AppendText(nil, text, s)
		if err != nil || !bytes.Equal(converted, s.Untyped(text)) || len(converted) != s.UntypedBytes(text) {
			t.Errorf("got %q and error %v, but Untyped gives %q", converted, err, s.Untyped(text))
		}
		HideReferences(text)
	})
}
