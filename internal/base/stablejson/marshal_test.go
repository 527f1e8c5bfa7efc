package stablejson

import "testing"

func TestSameBytesWithEveryGo(t *testing.T) {
	type settings struct {
		Args  []string
		Env   map[string]string
		Unset string `json:",omitempty"`
	}
	got, err := Marshal([]any{"\xe9", settings{Args: []string{"<\xe9\xff\ufffd"}, Env: map[string]string{"b": "\xe9", "a": "\n"}}})
	const want = `["\ufffd",{"Args":["\u003c\ufffd\ufffd` + "\ufffd" + `"],"Env":{"a":"\n","b":"\ufffd"}}]`
	if string(got) != want || err != nil {
		t.Errorf("got %s, %v; want %s", got, err, want)
	}
}
