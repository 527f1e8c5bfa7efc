package api

import (
	"context"
	"encoding/json"
	"net/http"
	"reflect"
	"strings"
	"testing"
)

const plantedText = "sk-planted"

// plant fills v, so that each string field with one of the given JSON names has plantedText.
func plant(v reflect.Value, fields map[string]bool, isSelected bool) {
	switch v.Kind() {
	case reflect.String:
		if isSelected {
			v.SetString(plantedText)
		}
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		plant(v.Elem(), fields, isSelected)
	case reflect.Slice:
		if v.Type() == reflect.TypeFor[json.RawMessage]() {
			v.SetBytes([]byte(`"` + plantedText + `"`))
			return
		}
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		plant(v.Index(0), fields, isSelected)
	case reflect.Map:
		value := reflect.New(v.Type().Elem()).Elem()
		plant(value, fields, isSelected)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(reflect.Zero(v.Type().Key()), value)
	case reflect.Struct:
		for field, value := range v.Fields() {
			if name, _, _ := strings.Cut(field.Tag.Get("json"), ","); field.IsExported() {
				plant(value, fields, fields[name] || fields[v.Type().Name()+"."+name])
			}
		}
	}
}

// shownTo returns the JSON that a client gets whose token is limited to the given pipeline, or who has none.
func shownTo(t *testing.T, scope string, v any) string {
	t.Helper()
	text, err := json.Marshal(withholdText(context.WithValue(t.Context(), tokenScopeKey{}, scope), v))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestQuotedTextIsWithheld(t *testing.T) {
	quoting := make(map[string]bool)
	for name := range strings.FieldsSeq(`Pipeline.reason Run.reason JobFailure.reason stderr called callback not_running near
		unreadable set_aside_reason lag_error error evidence lags SickNode.text RoleLag.text Event.text added_later`) {
		quoting[name] = true
	}
	type futureResponse struct {
		AddedLater string `json:"added_later"`
	}
	for _, v := range []any{&Status{}, &Why{}, &Jobs{}, &Event{}, &futureResponse{}} {
		plant(reflect.ValueOf(v).Elem(), quoting, false)
		if text := shownTo(t, "", v); strings.Contains(text, plantedText) {
			t.Errorf("%T without a token: %s", v, text)
		}
		if text, _ := json.Marshal(withholdText(t.Context(), v)); !strings.Contains(string(text), plantedText) {
			t.Errorf("%T with a token lacks the text: %s", v, text)
		}
	}
}

func TestPublicSentences(t *testing.T) {
	failed := Status{Pipelines: []Pipeline{{Name: "p", Reason: plantedText, PublicReason: "role work has failed"}}}
	for _, tt := range []struct {
		scope string
		value any
		want  string
	}{
		{"", failed, `"reason":"role work has failed"`},
		{"q", failed, `"reason":"role work has failed"`},
		{"p", failed, `"reason":"` + plantedText + `"`},
		{"", Limit{Cause: CauseRetry, Role: "work", Text: plantedText}, "work limits it. It fails, and tries again: " + Withheld},
		{"", Limit{Cause: CauseStoreAway, Role: "out", Text: plantedText}, "out limits it. It cannot write: " + Withheld},
		{"", Limit{Cause: CauseFailed, Text: plantedText, PublicReason: "role work has failed"}, `"text":"role work has failed."`},
		{"", Limit{Cause: CauseCPU, Text: "work limits it. filter lag", FilterHint: " filter", Lags: " lag"}, `"text":"work limits it."`},
		{"", SickNode{Text: "node a is slow: x", Evidence: "x"}, `"text":"node a is slow: ` + Withheld},
		{"", &Error{Status: http.StatusServiceUnavailable, Text: plantedText, PublicText: "not ready"}, `"detail":"not ready"`},
		{"", &Error{Status: http.StatusInternalServerError, Text: plantedText}, `"detail":"` + Withheld},
		{"", NotFound.Errorf("there is no node b"), `"detail":"there is no node b"`},
	} {
		if got := shownTo(t, tt.scope, tt.value); !strings.Contains(got, tt.want) {
			t.Errorf("%+v with the scope %q: got %s, want %s in it", tt.value, tt.scope, got, tt.want)
		}
	}
}
