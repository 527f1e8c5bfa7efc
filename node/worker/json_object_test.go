package worker

import (
	"bytes"
	"encoding/json"
	"maps"
	"reflect"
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
		`{"id":7,"body":"a\"\u00e9","done":true}`, `{"id":7,"id":8}`, `{"id":0,"id":8}`, `{"id":7,"body":"\ud83d"}`, `{"id":7,"body":null}`, `{"id":7e0}`,
		`{"id":7,"done":false,"done":true}`, `{"id":7,"Done":true}`, `{"id":-7}`, `{"id":7,"body":"a","body":"b"}`,
	} {
		f.Add([]byte(text))
	}
}

// FuzzObject checks that jsonObject accepts exactly the objects that encoding/json accepts, and finds the same members.
func FuzzObject(f *testing.F) {
	addObjectSeeds(f)
	f.Fuzz(func(t *testing.T, text []byte) {
		var o jsonObject
		var want map[string]json.RawMessage
		valid := bytes.HasPrefix(text, []byte("{")) && bytes.HasSuffix(text, []byte("}")) && utf8.Valid(text) && json.Unmarshal(text, &want) == nil
		if got := o.tryAddMembers(text); got != valid {
			t.Fatalf("%q is read: %t, want %t", text, got, valid)
		}
		if !valid {
			return
		}
		for key, value := range want {
			if at := o.indexOf(key); len(o.members) != len(want) || at < 0 || o.members[at].value != string(value) {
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

func FuzzUsualAnswer(f *testing.F) {
	addObjectSeeds(f)
	f.Fuzz(func(t *testing.T, text []byte) {
		if got := parseSimpleResponse(text); got != nil {
			if want, err := decodeFrameResponse(text); !reflect.DeepEqual(got, want) {
				t.Errorf("%q: got %+v, want %+v and the error %v", text, got, want, err)
			}
		}
	})
}
