package session

import (
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"

	"weir/node/api"
)

func TestReplayWaitsForLateNodes(t *testing.T) {
	silent := api.Replayed{Silent: []string{"work-2"}}
	rejected := api.Replayed{Notes: []string{"it is of a job"}}
	incomplete := api.Replayed{MissingParts: true, Notes: []string{"p: 1 cannot be replayed"}}
	for name, tt := range map[string]struct {
		rounds []api.Replayed // successive responses; the last one repeats
		want   api.Replayed
	}{
		"late":       {[]api.Replayed{{}, {Letters: 1, Again: 1}, silent, {Letters: 2}}, api.Replayed{Letters: 3, Again: 1}},
		"refused":    {[]api.Replayed{rejected, {Letters: 3}}, rejected},
		"late parts": {[]api.Replayed{incomplete, {Letters: 3}}, api.Replayed{Letters: 3}},
		"lost parts": {[]api.Replayed{incomplete}, incomplete},
		"gone":       {[]api.Replayed{silent}, api.Replayed{Notes: []string{"node work-2 did not respond, and may have dead letters"}}},
	} {
		synctest.Test(t, func(t *testing.T) {
			requests := 0
			got, err := replayAll(3, func() (api.Replayed, error) {
				requests++
				return tt.rounds[min(requests, len(tt.rounds))-1], nil
			})
			if diff := cmp.Diff(tt.want, got); diff != "" || err != nil {
				t.Errorf("%s: %v\n%s", name, err, diff)
			}
		})
	}
}
