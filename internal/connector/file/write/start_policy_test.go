package write

import (
	"os"
	"path/filepath"
	"testing"

	"weir/internal/connector"
)

func TestChooseStartPolicy(t *testing.T) {
	group := connector.UpstreamTaps{Continues: true}
	both := connector.UpstreamTaps{Continues: true, Restarts: true}
	for _, c := range []struct {
		name           string
		cfg            FileConfig
		fresh, hasText bool
		want           startPolicy
	}{
		{"a first run", FileConfig{upstream: connector.UpstreamTaps{Restarts: true}}, true, true, startEmpty},
		{"positions in the log", FileConfig{upstream: both}, false, true, startResumeRun},
		{"positions in a group", FileConfig{upstream: group}, true, true, startKeepAcked},
		{"a group and a file", FileConfig{upstream: both}, true, true, startReject},
		{"a group and a file, without output", FileConfig{upstream: both}, true, false, startEmpty},
		{"a stream", FileConfig{upstream: connector.UpstreamTaps{Restarts: true, Streams: true}}, true, true, startRename},
		{"a stream, without output", FileConfig{upstream: connector.UpstreamTaps{Streams: true}}, true, false, startEmpty},
		{"a stream that resumes", FileConfig{upstream: connector.UpstreamTaps{Streams: true}}, false, true, startResumeRun},
		{"append", FileConfig{upstream: both, Append: true}, true, true, startAppend},
		{"weir start", FileConfig{upstream: connector.UpstreamTaps{Restarts: true}, Keep: true}, true, true, startRename},
		{"weir start after a group or http", FileConfig{upstream: group, Keep: true}, true, true, startKeepAcked},
		{"weir start after a group and a file", FileConfig{upstream: both, Keep: true}, true, true, startRename},
	} {
		if got := chooseStartPolicy(c.cfg, c.fresh, c.hasText); got != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
}

// A run that continues from external positions keeps what was acked, and truncates a write that a crash has torn.
func TestContinuePolicyTruncatesTornWrite(t *testing.T) {
	path := filepath.Join(t.TempDir(), "out")
	runSinkOnce(t, path, "one", true, "a", "bbb")
	rewindJournal(t, path, stoppedInWrite)
	if err := os.Truncate(path, 3); err != nil {
		t.Fatal(err)
	}
	s, err := OpenFile(FileConfig{Path: path, upstream: connector.UpstreamTaps{Continues: true}})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	err = beginSink(t, s, true)
	if got, _ := os.ReadFile(path); err != nil || string(got) != "a\n" {
		t.Errorf("it holds %q, %v", got, err)
	}
}
