package node

import (
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestWarningBufferRetainsLinesUntilAcked(t *testing.T) {
	var b warningBuffer
	log := slog.New(warningHandler{buffer: &b})
	expect := func(from, next int, want ...string) {
		t.Helper()
		answer := b.readFrom(from)
		var got []string
		for _, w := range answer.Lines {
			got = append(got, w.Message)
		}
		if answer.Next != next || !slices.Equal(got, want) {
			t.Errorf("from %d: %.80q and next %d, want %.80q and %d", from, got, answer.Next, want, next)
		}
	}
	log.Info("no warning")
	log.Warn("one")
	expect(7, 1, "one") // the caller's cursor is from an earlier incarnation of the node
	log.Error("two")
	expect(0, 2, "one", "two") // the previous response was lost
	expect(2, 2)

	long := strings.Repeat("x", maxWarningBytes/2)
	log.Warn(long)
	log.Warn(long)
	expect(2, 4, long, "more warnings are in the node's own log")
	expect(4, 4)
	log.Warn(long)
	expect(4, 5, long)
}

func TestLosslessBufferDropsNothingWhileTheOwnerPolls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := warningBuffer{isLossless: true}
		var nodeLog strings.Builder
		log := b.logger(slog.New(slog.NewTextHandler(&nodeLog, nil))).With("role", "r")
		const lines = 5
		logAll := func() {
			for range lines {
				log.Warn(strings.Repeat("x", maxWarningBytes/2))
			}
		}
		go logAll()
		received, next := 0, 0
		for range 2 * lines {
			time.Sleep(maxWarningWait / 4) // virtual time
			response := b.readFrom(next)
			received, next = received+len(response.Lines), response.Next
		}
		if received != lines {
			t.Errorf("the owner has received %d lines, want %d", received, lines)
		}
		startedAt := time.Now()
		if logAll(); time.Since(startedAt) > maxWarningWait+warningWaitInterval {
			t.Errorf("without an owner, the logger has waited for %v, want %v", time.Since(startedAt), maxWarningWait)
		}
		if got := strings.Count(nodeLog.String(), "role=r"); got != lines-1 {
			t.Errorf("the node's log has %d lines, want the %d that did not fit", got, lines-1)
		}
	})
}
