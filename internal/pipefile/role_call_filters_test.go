package pipefile_test

import (
	"fmt"
	"strings"
	"testing"

	"weir/internal/pipefile"
	"weir/internal/plan"
)

func TestInvalidCallFiltersAreRejected(t *testing.T) {
	for role, want := range map[string]string{
		"sh: a, mode: whole, body: .":                                "has body, which is valid only with a program that gets one document at a time",
		"sh: a, input: path, body: .":                                "cannot be combined with body",
		"jq: ., accept: .":                                           "has accept, which is valid only with exec, sh, function or http",
		"sh: a, accept: '.a |'":                                      "accept: ",
		"sh: a, accept: $meta":                                       "cannot use $meta",
		"http: 'http://h', body: ., batch: {lines: 2}":               "remove one of them",
		"http: {url: 'http://h', method: get}, body: .":              "its GET requests have none",
		"http: {url: 'http://h/{json:id}', method: delete}, body: .": "its DELETE requests have none",
	} {
		if _, err := (cachedRoleCase{role: role}).parse(t); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %q", role, err, want)
		}
	}
}

func TestCallFiltersAreShippedWithoutTheirVariables(t *testing.T) {
	values := map[string]string{"NAME": "s3cr3t"}
	f := cachedRoleCase{role: "http: 'http://h', body: '{a: ${NAME}}', accept: '.a == ${NAME}'", overrides: values}.mustParse(t)
	if err := plan.Ship(f); err != nil {
		t.Fatal(err)
	}
	if logged := fmt.Sprint(f.Pipeline); strings.Contains(logged, "s3cr3t") {
		t.Errorf("the log has the value of a variable: %s", logged)
	}
	shipped, err := pipefile.FromShippedRole(f.Pipeline, "m", f.Dir, func([]string) (map[string]string, error) { return values, nil })
	if err != nil {
		t.Fatal(err)
	}
	if r := shipped.Roles["m"]; r.Body != `{a: "s3cr3t"}` || r.Accept != `.a == "s3cr3t"` || r.Document == nil {
		t.Errorf("the shipped role is %+v", r)
	}
}
