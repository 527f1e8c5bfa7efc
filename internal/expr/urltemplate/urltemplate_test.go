package urltemplate

import (
	"strings"
	"testing"
)

// A value must not change the structure of the URL, and a record that lacks the field gets a one-sentence error.
func TestExpand(t *testing.T) {
	for _, tc := range []struct{ url, record, want string }{
		{"http://h/u/{json:id}", `{"id":12345678901234567890}`, "http://h/u/12345678901234567890"},
		{"http://h/é/{json:a.b}/x", `{"a":{"b":"c/d?e#f %"}}`, "http://h/%C3%A9/c%2Fd%3Fe%23f%20%25/x"},
		{"http://h/{json:a}?q={json:b}&r=1", `{"a":"..","b":"x&y=+ .."}`, "http://h/%2E%2E?q=x%26y%3D%2B%20..&r=1"},
		{"http://h/{json:a}{json:a}/{json:a}", `{"a":"."}`, "http://h/%2E%2E/%2E"},
		{`http://h/{json:a.b}/{json:."c} #?"}`, "\ufeff" + `{"a.b":1,"c} #?":2,"a.b":3}` + "\r", "http://h/3/2"},
		{"http://h/{json:id}", `{"ID":1}`, `the url needs the field "id", which the record does not have: did you mean {json:.ID}?`},
		{"http://h?q={json:a}", `{"a":""}`, "http://h?q="},
		{"http://h/{json:a}/{json:b}", `{"a":"` + fieldSentinel + `{json:b}","b":true}`, "http://h/" + fieldSentinel + "%7Bjson%3Ab%7D/true"},
		{"http://h/u/{json:id}", `{"id":""}`, `the path of the url needs the field "id", which is empty`},
		{"http://h/u/{json:id}", `{"id":null}`, `the url needs the field "id", which the record does not have`},
		{"http://h/u/{json:id}", `{"id":1`, `the url needs the field "id", and the record is not JSON`},
		{"http://h/{json:a}", `{"a":"` + strings.Repeat("x", maxURLBytes) + `"}`, "the fields of the record make a url of more than 65536 bytes"},
	} {
		template, err := Parse(tc.url)
		if err != nil {
			t.Fatal(err)
		}
		var got string
		if u, err := template.Expand([]byte(tc.record)); err != nil {
			got = err.Error()
		} else {
			got = u.String()
		}
		if got != tc.want {
			t.Errorf("%s of %.40s: %.80s, want %s", tc.url, tc.record, got, tc.want)
		}
	}
}

func TestPlaceholderInHostIsRejected(t *testing.T) {
	for _, url := range []string{"{json:u}", "http://{json:h}/", "http://h{json:h}", "http://h:{json:p}/", "http://{json:u}@h/", "http://h/{json:", "http://h/{json:}"} {
		if _, err := Fields(url); err == nil {
			t.Errorf("%s is taken", url)
		}
	}
}

func TestSecretsAreRedacted(t *testing.T) {
	const url = "https://me:pw@h/services/T0/xyzzyxyzzy?key=k3y1"
	if got := Redact(url); got != "https://h/***" {
		t.Errorf("shown as %s", got)
	}
	got := CollectSecrets(url, "Bearer abcdefgh").Redact(`Cannot POST /services/T0/xyzzyxyzzy, \/xyzzyxyzzy: bad key k3y1, token abcdefgh`)
	if want := `Cannot POST ***, \/***: bad key ***, token ***`; got != want {
		t.Errorf("%s, want %s", got, want)
	}
}
