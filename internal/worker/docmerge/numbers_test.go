package docmerge

import (
	"encoding/json"
	"reflect"
	"testing"
)

// mergeBothWays merges a response as for a single line and as for a block, and fails if the two differ.
func mergeBothWays(t *testing.T, document, response string) string {
	var original, merged, result jsonObject
	original.AddMembers([]byte(document))
	result.AddMembers([]byte(response))
	merged.CopyFrom(&original)
	merged.AddMembers([]byte(response))
	merged.RestoreNumbers(&original)
	var block documentTexts
	block.Add(&original, []byte(document))
	if inBlock := block.AppendMerged(nil, 0, &result); string(inBlock) != string(merged.Encode()) {
		t.Fatalf("%s with %s gives %s in a block, but %s alone", document, response, inBlock, merged.Encode())
	}
	return string(merged.Encode())
}

var numberMerges = [][3]string{
	{`{"p":123456789012345678.12}`, `{"p":1.2345678901234568e+17}`, `{"p":123456789012345678.12}`},
	{`{"p":1.50,"z":-0.0}`, `{"z":0,"p":1.5,"q":1.50}`, `{"p":1.50,"z":-0.0,"q":1.50}`},
	{`{"p":1.50}`, `{"p":1.51}`, `{"p":1.51}`},
	{`{"p":1.50}`, `{"p":"1.5"}`, `{"p":"1.5"}`},
	{`{"id":9007199254740993}`, `{"id":9007199254740992}`, `{"id":9007199254740992}`},
	{`{"id":9007199254740993}`, `{"id":9007199254740992.0}`, `{"id":9007199254740993}`},
	{`{"p":1e999}`, `{"p":2e999}`, `{"p":2e999}`},
	{`{"s":{"a":[0.10,2.0],"b":1.0}}`, `{"s": { "b" : 1, "c":1, "a":[ 0.1 , 3, 4 ] }}`, `{"s":{ "b" : 1.0, "c":1, "a":[ 0.10 , 3, 4 ] }}`},
	{`{"s":[1.0]}`, `{"s":[]}`, `{"s":[]}`},
	{`{"a": 1}`, `{"b": 2}`, `{"a":1,"b":2}`},
	{`{}`, `{"b":2}`, `{"b":2}`},
	{`{"a":1}`, `{}`, `{"a":1}`},
}

func TestMergeKeepsRoundedNumbers(t *testing.T) {
	for _, c := range numberMerges {
		if got := mergeBothWays(t, c[0], c[1]); got != c[2] {
			t.Errorf("%s with %s: got %s, want %s", c[0], c[1], got, c[2])
		}
	}
}

// To a reader of doubles, a merge is the document with the fields of the response.
func FuzzMergeOfNumbers(f *testing.F) {
	for _, c := range numberMerges {
		f.Add(c[0], c[1])
	}
	f.Fuzz(func(t *testing.T, document, response string) {
		var got, want map[string]any
		for _, text := range []string{document, response} {
			if !new(jsonObject).TryAddMembers([]byte(text)) || json.Unmarshal([]byte(text), &want) != nil {
				return
			}
		}
		merged := mergeBothWays(t, document, response)
		if err := json.Unmarshal([]byte(merged), &got); err != nil || !reflect.DeepEqual(got, want) {
			t.Fatalf("%s with %s: got %s (%v), want %v", document, response, merged, err, want)
		}
	})
}
