package responsecache

import "testing"

func TestRestoreInput(t *testing.T) {
	for _, tc := range []struct {
		input, merged string
		ok            bool
	}{
		{`{"a":1}`, `{"a":1,"b":2}`, true}, {`{"a":1}`, `{"a":1}`, true}, {`{}`, `{"b":2}`, true},
		{`{"a":1}`, `{"a":2,"b":2}`, false}, {`{"a":1}`, `{}`, false},
	} {
		if got, ok := RestoreInput([]byte(tc.merged), InputMarker([]byte(tc.input))); ok != tc.ok || ok && string(got) != tc.input {
			t.Errorf("%+v: got %s, %v", tc, got, ok)
		}
	}
}

func FuzzRestoreInput(f *testing.F) {
	f.Add(`{"a":1,"b":2}`, InputMarker([]byte(`{"a":1}`)))
	f.Add("", "0-")
	f.Fuzz(func(t *testing.T, text, marker string) {
		merged := []byte(text)
		if input, _ := RestoreInput(merged, marker); string(merged) != text || len(input) > len(merged) {
			t.Errorf("got %q, and the argument is now %q", input, merged)
		}
	})
}
