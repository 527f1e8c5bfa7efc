package main

import (
	"strings"
	"testing"
	"testing/fstest"
)

const releasedSource = `package p
type Tap struct { Topic string; TLS *tls }
type tls struct { CA string }
func (Tap) Ends() bool
type Sink interface { Write(Tap) }
func Open(...Tap) map[string]Sink
const Max = 1
`

// In the next version, the types have moved to an internal package under other names, and aliases remain.
const (
	aliasSource = `package p
import "weir/internal/k"
type Tap = k.Settings
type Sink = k.Writer
func Open(...k.Settings) map[string]Sink
const Max = 1
`
	internalSource = `package k
type Settings struct { Topic string; TLS *Secure }
type Secure struct { CA string }
func (Settings) Ends() bool
type Writer interface { Write(Settings) }
type Common struct { Topic string }
`
)

func TestFindBreakingChanges(t *testing.T) {
	for _, c := range []struct{ from, to, want string }{
		{"", "", ""},
		{"Topic string;", "Topic, Group string;", ""},
		{"func Open", "var Open func", ""},
		{"Topic string;", "", "Tap.Topic: removed"},
		{"Topic string;", "Topic int;", "Tap.Topic: changed"},
		{"Topic string;", "Common;", "Tap.Topic: promoted, so no literal can set it"},
		{"Topic string;", "Topic string; more []int;", "Tap: no longer comparable"},
		{"CA string", "", "tls.CA: removed"},
		{"Ends", "ends", "Tap.Ends: removed"},
		{"Ends()", "Ends(int)", "Tap.Ends: changed"},
		{"(Settings) Ends", "(*Settings) Ends", "Tap.Ends: removed"},
		{"Write(Settings)", "Write(Settings); Close()", "Sink: changed"},
		{"type Tap = k.Settings", "", "Tap: removed"},
		{"...k.Settings", "...k.Common", "Open: changed"},
		{"...k.Settings", "[]k.Settings", "Open: changed"},
		{"Max = 1", "Max = 2", "Max: another value"},
		{"const Max", "var Max", "Max: changed"},
	} {
		cur, old, err := loadAPIs(fstest.MapFS{
			"p/p.go":          {Data: []byte(strings.Replace(aliasSource, c.from, c.to, 1))},
			"internal/k/k.go": {Data: []byte(strings.Replace(internalSource, c.from, c.to, 1))},
		}, fstest.MapFS{"p/p.go": {Data: []byte(releasedSource)}})
		if err != nil {
			t.Fatal(err)
		}
		var changes []string
		for _, change := range findBreakingChanges(old[0], cur) {
			changes = append(changes, strings.TrimPrefix(change.summary, "weir/p."))
		}
		if got := strings.Join(changes, "; "); got != c.want {
			t.Errorf("with %q for %q the changes are %q, want %q", c.to, c.from, got, c.want)
		}
	}
}
