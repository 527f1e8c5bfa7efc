package worker

import (
	"reflect"
	"testing"
)

func FuzzUsualAnswer(f *testing.F) {
	for _, text := range []string{
		`{}`, `{} `, `{}}`, `[1]`, `{"id":1,}`, `{"id":01}`, `{"id" 1}`, `{"id":1}{"id":1}`, `{"body":"`, "{\"id\":1,\"body\":\"\xff\"}",
		`{"id":7,"body":"a\"\u00e9","done":true}`, `{"id":7,"id":8}`, `{"id":0,"id":8}`, `{"id":7,"body":"\ud83d"}`, `{"id":7,"body":null}`, `{"id":7e0}`,
		`{"id":7,"done":false,"done":true}`, `{"id":7,"Done":true}`, `{"id":-7}`, `{"id":7,"body":"a","body":"b"}`,
	} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		if got := parseSimpleResponse(text); got != nil {
			if want, err := decodeFrameResponse(text); !reflect.DeepEqual(got, want) {
				t.Errorf("%q: got %+v, want %+v and the error %v", text, got, want, err)
			}
		}
	})
}
