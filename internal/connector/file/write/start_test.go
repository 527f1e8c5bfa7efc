package write

import (
	"os"
	"path/filepath"
	"testing"

	"weir/internal/connector"
)

func TestStartOf(t *testing.T) {
	group := connector.UpstreamTaps{Continues: true}
	both := connector.UpstreamTaps{Continues: true, Restarts: true}
	for _, c := range []struct {
		name           string
		cfg            FileConfig
		fresh, hasText bool
		want           start
	}{
		{"a first run", FileConfig{feed: connector.UpstreamTaps{Restarts: true}}, true, true, startEmpty},
		{"positions in the log", FileConfig{feed: both}, false, true, startResume},
		{"positions in a group", FileConfig{feed: group}, true, true, startContinue},
		{"a group and a file", FileConfig{feed: both}, true, true, startRefuse},
		{"a group and a file, without output", FileConfig{feed: both}, true, false, startEmpty},
		{"append", FileConfig{feed: both, Append: true}, true, true, startAppend},
		{"weir start", FileConfig{feed: group, Keep: true}, true, true, startRename},
	} {
		if got := startOf(c.cfg, c.fresh, c.hasText); got != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
}

// A run that continues keeps what was acked, and cuts off a write that a kill has torn.
func TestContinue(t *testing.T) {
	path := filepath.Join(t.TempDir(), "out")
	writeAs(t, path, "one", true, "a", "bbb")
	if err := os.Truncate(path, 3); err != nil {
		t.Fatal(err)
	}
	s, err := OpenFile(FileConfig{Path: path, feed: connector.UpstreamTaps{Continues: true}})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	err = begin(t, s, true)
	if got, _ := os.ReadFile(path); err != nil || string(got) != "a\n" {
		t.Errorf("it holds %q, %v", got, err)
	}
}
