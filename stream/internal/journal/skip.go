package journal

// Decoding an image takes a few milliseconds, and so does storing its pixels. The journal therefore leaves out a result whose buffers
// take about as long to store as to compute. A repeated call may give other bytes, and so another ID. That is harmless only if:
//
//   - The result is a single output. A sink drops a second result once it has the entire first one.
//   - No role downstream is costly, has effects, or splits that output. The node knows that from the graph, and sets Journal.MaySkipBuffers.

import (
	"slices"
	"time"

	"weir/internal/responsecache"
	"weir/stream"
)

// storedBytesPerSecond is the speed that the journal assumes for storing large values, which it writes to its log, to a table, and
// again in each compaction. The value is several times below the real speed, because a call's duration includes its wait for a core.
// Storing takes CPU time from the calls, so once it begins, they seem even slower.
const storedBytesPerSecond = 4 << 20

func storeTime(bytes int) time.Duration {
	return time.Duration(bytes) * time.Second / storedBytesPerSecond
}

// maySkip reports whether any result of the role may be left out. The caller must hold oj.mu.
func (oj *Journal) maySkip() bool { return oj.MaySkipBuffers && !oj.cost.AlwaysSlow }

// skipsBatchedResult reports whether o is the result of a single line, whose share of its batch's call was quicker than storing it.
func (j *journalingEmitter) skipsBatchedResult(o *stream.Out) bool {
	r, callTime := &j.batch.Records[j.index], j.Calls.BatchTime()
	isOneLine := func() bool { return !r.IsFile() && r.LineCount() == 1 }
	return j.maySkip && callTime > 0 && o.Buffers != nil && storeTime(o.Buffers.Bytes()) >= callTime && isOneLine()
}

// skipsResult reports whether the record's only output takes longer to store than callTime, the role's usual time for a line. The
// caller must hold j.mu.
func (j *journalingEmitter) skipsResult(callTime time.Duration) bool {
	if j.hasOnlyUploads() {
		return true
	}
	if !j.maySkip || len(j.outputs) != 1 || j.Calls.BatchTime() > 0 {
		return false
	}
	return j.outputs[0].LineCount() == 1 && storeTime(j.outputs[0].bufferBytes) >= max(callTime, responsecache.SlowLineThreshold)
}

// hasOnlyUploads reports whether the record's outputs are files that this node uploads to an object store. The journal is on another
// node, which they are meant to bypass. Their sink acks immediately, and a repeated call only overwrites the same objects. The caller
// must hold j.mu.
func (j *journalingEmitter) hasOnlyUploads() bool {
	isUploaded := func(o retainedOutput) bool { return j.WouldHoldFile(&o.Out) }
	hasOtherPort := slices.ContainsFunc(j.outputs, func(o retainedOutput) bool { return o.Port != "" })
	return !j.halted && !j.Calls.IsUnrepeatable() && !hasOtherPort && slices.ContainsFunc(j.outputs, isUploaded)
}
