package receive

import (
	"weir/internal/record/takeover"
	"weir/stream/internal/link"
	"weir/stream/send"
	"weir/stream/wire"
)

// demandReceiver tells a sender how many lines the role, or one after it, needs in flight to fill its batches.
// stream/send/link_batch_demand.go has the protocol. Only the link's ack writer uses it.
type demandReceiver struct {
	link.SendOnly
	inlet         *Inlet
	reportedLines uint64
}

func (d *demandReceiver) AppendFrames(frames []byte) []byte {
	own := d.inlet.cfg.BatchDemand
	lines := max(own, d.inlet.cfg.Outlet.BatchDemand())
	if lines == d.reportedLines {
		return frames
	}
	d.reportedLines = lines
	return (&wire.Share{Kind: wire.ShareBatchDemand, Count: lines, Width: min(own, 1)}).Append(frames)
}

// BatchDemandOf returns how many lines a handler needs in flight, or 0 if it has no batches. An endpoint counts as one process.
func BatchDemandOf(handler any) uint64 {
	slots := takeover.SlotsOf(handler)
	return uint64(send.BatchesInFlight * slots.BatchLines * max(slots.Processes, 1))
}
