package callfilter

import (
	"encoding/json"
	"fmt"
	"reflect"
	"testing"
)

var pickFilters = map[string]string{
	`{text, ms}`: "[{text text} {ms ms}]", ` { "a b" ,in: .text }`: "[{a b a b} {in text}]",
	`{}`: "[]", `.text`: "[]", `{a: .b.c}`: "[]", `{a, a}`: "[]", `{a} | {b}`: "[]", `{"a,b"}`: "[]", `{"\(.a)"}`: "[]", `{a: 1}`: "[]", `{$ENV}`: "[]",
}

func TestPickedFields(t *testing.T) {
	for filter, want := range pickFilters {
		if got := fmt.Sprint(PickedFields(filter)); got != want {
			t.Errorf("%s: got %s, want %s", filter, got, want)
		}
	}
}

func FuzzPickedFieldsAgreeWithJQ(f *testing.F) {
	for filter := range pickFilters {
		f.Add(filter)
	}
	f.Fuzz(func(t *testing.T, filter string) {
		picked := PickedFields(filter)
		body, err := CompileBody(filter)
		if picked == nil || err != nil {
			return
		}
		document, want := map[string]string{"other field": "x"}, make(map[string]string)
		for _, p := range picked {
			document[p.Field], want[p.Name] = "value of "+p.Field, "value of "+p.Field
		}
		text, _ := json.Marshal(document)
		request, err := body.Build(t.Context(), text)
		var got map[string]string
		if err != nil || json.Unmarshal(request, &got) != nil || !reflect.DeepEqual(got, want) {
			t.Fatalf("%s: jq gives %s (%v), want %v", filter, request, err, want)
		}
	})
}
