package runner

import (
	"testing"

	"weir/consensus/state"
)

func TestSinkFileIsRecognizedAfterMove(t *testing.T) {
	first := sinkFile{"out", "/a/p/out.txt", "/a/p"}
	noted, _ := first.missingOpening(state.Pipeline{})
	now := state.Pipeline{Opened: []state.Opening{noted}}
	old := state.Pipeline{Opened: []state.Opening{{File: noted.File, By: 7}}}
	oldWithFiles := old
	oldWithFiles.Claims = []state.Claim{{Partition: "run:/a/p/in/*.log"}}
	upgraded := old
	second, _ := first.missingOpening(old)
	upgraded.Opened = append(upgraded.Opened, second)
	moved := sinkFile{"out", "/b/q/out.txt", "/b/q"}
	for name, c := range map[string]struct {
		log  state.Pipeline
		file sinkFile
		want bool
	}{
		"the same":                        {now, first, true},
		"moved":                           {now, moved, true},
		"another path":                    {now, sinkFile{"out", "/a/p/x/out.txt", "/a/p"}, false},
		"another role":                    {now, sinkFile{"other", moved.path, moved.dir}, false},
		"an older release, not moved":     {old, first, true},
		"an older release, with a glob":   {oldWithFiles, moved, true},
		"an older release, then this one": {upgraded, moved, true},
	} {
		if got := c.file.wasOpened(c.log); got != c.want {
			t.Errorf("%s: opened is %v, want %v", name, got, c.want)
		}
	}
}
