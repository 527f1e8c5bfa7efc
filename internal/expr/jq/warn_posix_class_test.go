package jq

import (
	"log/slog"
	"strings"
	"testing"
)

func TestPOSIXClassWarnsOnceOnNonASCIIText(t *testing.T) {
	const line = `{"name":"Zoë","plain":"Ann","price":"5 €","re":"[[:alpha:]]"}`
	for filter, want := range map[string]string{
		`.name | gsub("[^[:print:]]"; "")`:                    "class=[:print:]",
		`.name | test("^[_[:^lower:]]+$")`:                    "class=[:lower:]",
		`.re as $re | .name | [scan($re)]`:                    "class=[:alpha:]",
		`.re as $re | .name | sub($re; "")`:                   "class=[:alpha:]",
		`.plain | test("[[:alpha:]]")`:                        "",
		`.price | test("[[:alpha:]]")`:                        "",
		`.name | test("[[:digit:][:xdigit:]]", "[:alpha:]+")`: "",
	} {
		for _, filter := range []string{filter, forceGojq + filter} {
			var logged strings.Builder
			p := newTestMachine(t, filter).program
			p.SetWarningLogger(slog.New(slog.NewTextHandler(&logged, nil)))
			mustRun(t, p.NewMachine(0), line)
			mustRun(t, p.NewMachine(0), line)
			if got := logged.String(); !strings.Contains(got, want) || strings.Count(got, "\n") != min(len(want), 1) {
				t.Errorf("%s: got %q, want %q", filter, got, want)
			}
		}
	}
}
