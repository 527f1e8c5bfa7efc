package sim

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"weir/internal/connector/file/read"
	"weir/internal/connector/text"
	"weir/internal/roleconfig"
	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
)

// startLocalTap starts a node whose tap reads the files of f, and claims to be at the given site.
func (f *globPipeline) startLocalTap(id, site string, isOnNetwork bool) {
	glob, err := read.NewGlobTap([]string{f.in + "/*"}, f.cfg)
	if err != nil {
		f.t.Fatal(err)
	}
	input := &roleconfig.LocalInput{Paths: f.in, Site: func() string { return site }, IsOnNetwork: func() bool { return isOnNetwork }}
	f.start(id, node.Role{Name: "tap", Tap: glob, LocalInput: input})
}

// Nodes that start concurrently agree on one partition, whatever the order of their IDs. Each takes over in turn.
func TestIdenticalNodesReadOnce(t *testing.T) {
	tier.Slow(t)
	for _, ids := range [][]string{{"t1", "t2", "t3"}, {"t3", "t2", "t1"}} {
		t.Run(fmt.Sprint(ids), func(t *testing.T) {
			withGlobPipeline(t, text.Config{}, func(f *globPipeline) {
				f.startThreeVoters()
				f.startSink()
				for round := range 3 {
					f.appendLines(fmt.Sprint("file", round))
					for _, id := range ids {
						f.startLocalTap(id, "machine", false)
					}
					taps := f.checkOutput().Pipelines[0].Taps
					if len(taps) != 1 {
						t.Fatalf("the partitions are %+v, want one", taps)
					}
					for _, id := range ids {
						f.kill(id)
					}
					ids = slices.DeleteFunc(ids, func(id string) bool { return id == taps[0].Node })
				}
			})
		})
	}
}

func TestTapOnANetworkFileSystemMustStateShared(t *testing.T) {
	withGlobPipeline(t, text.Config{}, func(f *globPipeline) {
		f.startThreeVoters()
		f.startSink()
		f.appendLines("a")
		f.startLocalTap("t1", "one machine", true)
		f.checkOutput()
		f.startLocalTap("t2", "another machine", true)
		f.waitFor("n1", "the second node names the setting", func(st api.Status) bool {
			return strings.Contains(st.Pipelines[0].Reason, "on t2") && strings.Contains(st.Pipelines[0].Reason, "set shared: true")
		})
		if got := f.written(); len(got) != 1 {
			t.Errorf("the output is %q, want one line", got)
		}
	})
}
