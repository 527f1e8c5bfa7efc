package badinput

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestAllItemsAreCountedAndTheLogIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var tally Counter
		var log strings.Builder
		ctx := tally.NewContext(t.Context(), slog.New(slog.NewTextHandler(&log, nil)), nil)
		for i := range 1000 {
			if i == 999 {
				time.Sleep(time.Minute)
			}
			_ = Report(ctx, fmt.Errorf("item %d", i), nil) // Without a store, it cannot fail.
		}
		if n, last := tally.Stats(); n != 1000 || last != "item 999" {
			t.Errorf("%d items, the last is %q", n, last)
		}
		if lines := strings.Count(log.String(), "\n"); lines != maxLoggedPerMinute+2 || !strings.Contains(log.String(), "item 999") {
			t.Errorf("the log has %d lines:\n%s", lines, &log)
		}
	})
}
