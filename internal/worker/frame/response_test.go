package frame

import (
	"bytes"
	"encoding/json"
	"reflect"
	"testing"

	"weir/stream"
)

func FuzzUsualAnswer(f *testing.F) {
	for _, text := range []string{
		`{}`, `{} `, `{}}`, `[1]`, `{"id":1,}`, `{"id":01}`, `{"id" 1}`, `{"id":1}{"id":1}`, `{"body":"`, "{\"id\":1,\"body\":\"\xff\"}",
		`{"id":7,"body":"a\"\u00e9","done":true}`, `{"id":7,"id":8}`, `{"id":0,"id":8}`, `{"id":7,"body":"\ud83d"}`, `{"id":7,"body":null}`, `{"id":7e0}`,
		`{"id":7,"done":false,"done":true}`, `{"id":7,"Done":true}`, `{"id":-7}`, `{"id":7,"body":""}`, `{"id":7,"body":"a","body":"b"}`,
		`{"done": true, "body": "é\n\\\/\ud83d\ude00", "id": 7}`, `{"body":"\x"}`, `{"body":"\u12"}`, "{\"body\":\"\t\"}",
	} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		if got := parseSimpleResponse(text, []byte("previous")); got != nil {
			if want, err := decodeResponse(text); !reflect.DeepEqual(got, want) {
				t.Errorf("%q: got %+v, want %+v and the error %v", text, got, want, err)
			}
		}
	})
}

func FuzzSimpleRequest(f *testing.F) {
	for _, body := range []string{"", `{"a":"<é\\>"}`, "\b\f\n\r\t\x00\x7f", "\u2028", "\u2029", "\xff"} {
		f.Add(body)
	}
	f.Fuzz(func(t *testing.T, body string) {
		r := stream.Record{Attempt: 1, Out: stream.Out{Body: []byte(body)}}
		var want bytes.Buffer
		enc := json.NewEncoder(&want)
		enc.SetEscapeHTML(false)
		if err := enc.Encode(request{ID: 7, Attempt: 1, content: newContent(&r.Out)}); err != nil {
			t.Fatal(err)
		}
		if got := appendSimpleRequest(nil, 7, &r, false); isSimpleRequest(&r) && string(got) != want.String() {
			t.Errorf("got %q, want %q", got, &want)
		}
	})
}
