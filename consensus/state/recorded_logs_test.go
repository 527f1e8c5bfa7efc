package state

import (
	"encoding/json"
	"fmt"
	"hash/fnv"
	"os"
	"strings"
	"testing"
)

// TestRecordedLogs replays one recorded log for each feature version. Each line has the hash of the State after an
// entry, followed by the entry's command. The hashes come from the release that introduced the version, and must never
// change. To change the meaning of a command, raise NewestFeatureVersion and record a new log.
func TestRecordedLogs(t *testing.T) {
	for features := range NewestFeatureVersion() + 1 {
		file := fmt.Sprintf("testdata/rules%d.log", features)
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
			b, _ := json.Marshal(s) // cannot fail: the State was built from JSON
			h := fnv.New64a()
			h.Write(b)
			if got := fmt.Sprintf("%016x", h.Sum64()); got != want {
				t.Fatalf("%s:%d: this entry has changed its meaning, which it may do only under higher State.Rules:\n%sleads to %s",
					file, s.Index, command, b)
			}
		}
		if s.FeatureVersion != features {
			t.Errorf("%s ends under rules %d", file, s.FeatureVersion)
		}
	}
}
