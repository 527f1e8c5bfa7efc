package tunnel

import "time"

const (
	// minWindowBytes takes an eighth of a second at 1 Mbit/s. maxWindowBytes fills 1 Gbit/s at a round trip of 60 ms.
	minWindowBytes = 16 << 10
	maxWindowBytes = 8 << 20
	// ackThresholdBytes is how much data the receiver reads before it acks. The small packets of the reverse direction
	// thus cause few acks. Up to this total, every read is acked, so that small writes can measure the round trip.
	ackThresholdBytes = minWindowBytes / 2
	// targetQueueDelay is how long data may wait in the buffers below a tunnel, in addition to one round trip.
	targetQueueDelay = 50 * time.Millisecond
)

// sendWindow limits the data that a tunnel has written, but that the other end has not read yet.
//
// ssh and TCP buffer megabytes, and a heartbeat cannot overtake what they hold. The window is therefore the number of
// bytes that were acked in one period, which lasts two round trips plus targetQueueDelay. While the window limits the
// rate, it at least doubles in each period. Once the network limits the rate, the buffers drain within one period.
//
// sendWindow does no I/O and reads no clock.
type sendWindow struct {
	sent, acked uint64 // totals, in bytes

	periodStart                  time.Time
	ackedInPeriod, ackedInLatest int // in the current period, and in the latest complete one

	minRTT time.Duration
	// One write at a time is timed: the one that raised sent to timedOffset. timedAt is zero if there is none.
	timedOffset uint64
	timedAt     time.Time
}

func (w *sendWindow) size() int {
	return min(max(minWindowBytes+w.ackedInPeriod, w.ackedInLatest), maxWindowBytes)
}

func (w *sendWindow) isOpen() bool { return w.sent-w.acked < uint64(w.size()) }

func (w *sendWindow) recordSent(bytes int, now time.Time) {
	w.sent += uint64(bytes)
	isAckedPromptly := bytes >= ackThresholdBytes || w.sent <= ackThresholdBytes
	if w.timedAt.IsZero() && isAckedPromptly {
		w.timedOffset, w.timedAt = w.sent, now
	}
}

// recordAck records that the other end has read total bytes. It ignores an impossible total.
func (w *sendWindow) recordAck(total uint64, now time.Time) {
	if total <= w.acked || total > w.sent {
		return
	}
	if !w.timedAt.IsZero() && total >= w.timedOffset {
		if rtt := now.Sub(w.timedAt); w.minRTT == 0 || rtt < w.minRTT {
			w.minRTT = rtt
		}
		w.timedAt = time.Time{}
	}
	if now.Sub(w.periodStart) > 2*w.minRTT+targetQueueDelay {
		w.periodStart, w.ackedInLatest, w.ackedInPeriod = now, w.ackedInPeriod, 0
	}
	w.ackedInPeriod += int(total - w.acked)
	w.acked = total
}
