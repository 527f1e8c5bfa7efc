package docmerge

import (
	"bytes"
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"unicode/utf8"
)

func addObjectSeeds(f *testing.F) {
	var wide strings.Builder
	for i := range 3 * maxLinearSearchMembers {
		wide.WriteString(`"k` + strconv.Itoa(i%(2*maxLinearSearchMembers)) + `":` + strconv.Itoa(i) + ",")
	}
	for _, text := range []string{
		`{}`, `{ }`, `{} `, `{}}`, `{"a":1}`, `{ "a" : [1, {"b": "}"}] ,"a":2.50}`, `{"\u0061":1,"a":"\n\ud83d\ude00\ud83d"}`, `{"a":1,}`, `{,"a":1}`,
		`{"a":01}`, `{"a":1.}`, `{"a":truex}`, `{"a":[1,]}`, `{"a" 1}`, `{1:1}`, `{"a":}`, `{"a":"`, "{\"a\":\"\xff\"}", "{\"a\":\"\t\"}", "{\"a\":1\x00}",
		`{"z":{"b":1.0,"a":[null,"\"\\"],"b":1e2}}`, `{"a":1}{"a":1}`, `[1]`, "{" + wide.String() + `"":0}`,
	} {
		f.Add([]byte(text))
	}
}

// FuzzObject checks that Object accepts exactly the objects that encoding/json accepts, and finds the same members.
func FuzzObject(f *testing.F) {
	addObjectSeeds(f)
	f.Fuzz(func(t *testing.T, text []byte) {
		var o jsonObject
		var want map[string]json.RawMessage
		valid := bytes.HasPrefix(text, []byte("{")) && bytes.HasSuffix(text, []byte("}")) && utf8.Valid(text) && json.Unmarshal(text, &want) == nil
		if got := o.TryAddMembers(text); got != valid {
			t.Fatalf("%q is read: %t, want %t", text, got, valid)
		}
		if !valid {
			return
		}
		for key, value := range want {
			if at := o.IndexOf(key); len(o.members) != len(want) || at < 0 || o.members[at].value != string(value) {
				t.Fatalf("%q has the members %q, want %q", text, o.members, want)
			}
		}
		if bytes.Count(text, []byte("["))+bytes.Count(text, []byte("{")) > maxCanonicalDepth {
			return
		}
		var spelled strings.Builder
		if writeReferenceCanonical(&spelled, decodeValue(string(text))); canonicalJSON(string(text)) != spelled.String() {
			t.Errorf("%q is spelled %s, want %s", text, canonicalJSON(string(text)), &spelled)
		}
	})
}

// FuzzReusedObject checks that an object's earlier content has no effect after Reset.
func FuzzReusedObject(f *testing.F) {
	texts := []string{`{"a":1,"b":2}`, `{"b":3,"b":4}`, `{"a":5,"a":6,"b":7}`, `{"\u0061":8, "b" :9}`, `{"a""b":1}`, `{"a":1,"b":}`}
	for _, earlier := range texts {
		for _, text := range texts {
			f.Add([]byte(earlier), []byte(text))
		}
	}
	f.Fuzz(func(t *testing.T, earlier, text []byte) {
		var reused, fresh jsonObject
		reused.TryAddMembers(earlier)
		reused.Reset()
		got, want := reused.TryAddMembers(text), fresh.TryAddMembers(text)
		if got != want || !slices.Equal(reused.members, fresh.members) {
			t.Errorf("%q after %q: got %q and %t, want %q and %t", text, earlier, reused.members, got, fresh.members, want)
		}
	})
}

// writeReferenceCanonical writes the canonical encoding by which nodes of release 0.4.0 compare values.
func writeReferenceCanonical(b *strings.Builder, value any) {
	switch v := value.(type) {
	case map[string]any:
		b.WriteByte('{')
		for _, name := range slices.Sorted(maps.Keys(v)) {
			b.WriteString(strconv.Quote(name))
			writeReferenceCanonical(b, v[name])
			b.WriteByte(',')
		}
		b.WriteByte('}')
	case []any:
		b.WriteByte('[')
		for _, item := range v {
			writeReferenceCanonical(b, item)
			b.WriteByte(',')
		}
		b.WriteByte(']')
	case json.Number:
		b.WriteString(canonicalNumber(string(v)))
	case string:
		b.WriteString(`"` + stringEscaper.Replace(v) + `"`)
	case bool:
		b.WriteString(strconv.FormatBool(v))
	default:
		b.WriteString("null")
	}
}
