package spellcheck

import (
	"strings"
	"testing"
)

func TestNearest(t *testing.T) {
	words := []string{"capacity", "exec", "mode", "nodes", "sh", "sink", "tap"}
	for word, want := range map[string]string{
		"node": "nodes", "made": "mode", "tpa": "tap", "capcity": "capacity", "Capacity": "capacity", "sync": "sink",
		"executable": "", "concurrency": "", "go": "", "<<": "", "": "",
	} {
		if got := Nearest(word, words); got != want {
			t.Errorf("Nearest(%q) = %q, want %q", word, got, want)
		}
	}
	for _, c := range []struct {
		a, b string
		want int
	}{{"", "", 0}, {"a", "", 1}, {"", "abc", 3}, {"kitten", "sitting", 3}, {"abc", "abc", 0}} {
		if got := editDistance(c.a, c.b); got != c.want {
			t.Errorf("distance(%q, %q) = %d, want %d", c.a, c.b, got, c.want)
		}
	}
}

func TestCorrections(t *testing.T) {
	words := []string{"capacity", "rate", "start", "status", "tap", "top"}
	for word, want := range map[string]string{
		"tpa": "tap", "atp": "tap", "statsu": "status", "Rate": "rate", "kapacity": "capacity", "capaccitty": "capacity",
		"cap": "capacity", "stat": "start status",
		"stop": "", "name": "", "date": "", "st": "", "": "",
	} {
		if got := strings.Join(Corrections(word, words), " "); got != want {
			t.Errorf("Corrections(%q) = %q, want %q", word, got, want)
		}
	}
}
