package state

import (
	"encoding/json"
	"fmt"
	"hash/fnv"
	"os"
	"strings"
	"testing"
)

// Each line of a recorded log has the hash of the State after an entry, and the entry's command. The hashes are those of the release
// that brought these rules, and never change: a new meaning needs a higher NewestRules, and a recorded log of its own.
func TestRecordedLogs(t *testing.T) {
	for rules := range NewestRules() + 1 {
		file := fmt.Sprintf("testdata/rules%d.log", rules)
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		s := new(State)
		for line := range strings.Lines(string(text)) {
			want, command, _ := strings.Cut(line, " ")
			if s, _, err = Next(s, &Entry{Index: s.Index + 1, Term: 1, Command: []byte(command)}); err != nil {
				t.Fatal(err)
			}
			b, _ := json.Marshal(s) // it has come as JSON
			h := fnv.New64a()
			h.Write(b)
			if got := fmt.Sprintf("%016x", h.Sum64()); got != want {
				t.Fatalf("%s:%d: this entry has changed its meaning, which it may do only under higher State.Rules:\n%sleads to %s",
					file, s.Index, command, b)
			}
		}
		if s.Rules != rules {
			t.Errorf("%s ends under rules %d", file, s.Rules)
		}
	}
}
