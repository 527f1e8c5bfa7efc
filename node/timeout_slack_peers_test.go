package node

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestReportedSlackIsLimitedAndExpires(t *testing.T) {
	for _, test := range []struct{ reported, age, want time.Duration }{
		{time.Second, slackReportInterval, time.Second},
		{time.Second, slackReportLifetime, 0},
		{time.Hour, 0, maxSlack},
		{-time.Second, 0, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			var table peerSlackTable
			_, _ = table.handleReport(t.Context(), slackReport{"slow", test.reported})
			time.Sleep(test.age) // virtual time: the report ages
			if got, other := table.lookup("slow"), table.lookup("other"); got != test.want || other != 0 {
				t.Errorf("%v reported %v ago: got %v, and %v for another node; want %v and 0", test.reported, test.age, got, other, test.want)
			}
		})
	}
}
