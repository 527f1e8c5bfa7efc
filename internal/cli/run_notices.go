package cli

import (
	"bytes"
	"io"
	"sync"

	"weir/internal/run/session"
)

// A noticeWriter receives the notices and warnings of a run. With --log-level error, a good run must print nothing,
// because cron mails any output. Yet the notices may explain a failure, so they are held back until the outcome is known.
// Their number depends on the pipeline file, and not on the input.
type noticeWriter struct {
	out io.Writer

	mu        sync.Mutex // protects the fields below
	isHolding bool
	held      [][]byte
}

// Write prints or holds one message.
func (w *noticeWriter) Write(message []byte) (int, error) {
	w.mu.Lock()
	if w.isHolding {
		defer w.mu.Unlock()
		w.held = append(w.held, bytes.Clone(message))
		return len(message), nil
	}
	w.mu.Unlock()
	return w.out.Write(message)
}

// release prints the held messages, and lets later ones through.
func (w *noticeWriter) release() {
	w.mu.Lock()
	held := w.held
	w.isHolding, w.held = false, nil
	w.mu.Unlock()
	for _, message := range held {
		_, _ = w.out.Write(message) // If stderr fails, there is nowhere to report that.
	}
}

// hasIncompleteResult reports whether some input has no result, possibly two, or one from other code, although the run may exit 0.
func hasIncompleteResult(stats session.RunStats) bool {
	if len(stats.StaleOutputs) > 0 && stats.RecordsIn > 0 {
		return true
	}
	return stats.DeadLetters+len(stats.MissingOutputs)+len(stats.ChangedCode) > 0 || stats.FailedLines+stats.SetAside+stats.Nondeterministic > 0
}
