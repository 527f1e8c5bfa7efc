package node

import (
	"cmp"

	"weir/node/spec"
)

// fitBatches lets a role with the key batch take enough records to fill its batches, even if each record is one line.
func fitBatches(r spec.Role, made *Role) {
	const ahead = 2 // One batch fills while another is worked on.
	if r.HTTP != nil {
		made.Capacity = min(ahead*r.Batch.Lines*r.Requests(), capacityMax)
	} else {
		made.Capacity = max(cmp.Or(r.Capacity, min(ahead*r.Batch.Lines*made.Procs, capacityMax)), r.Batch.Lines)
	}
	// Records wait for their batch inside the handler, so neither its calls nor the credit may be limited by the processes.
	made.HandlerLoops, made.Procs = 0, 0
	made.Sharing.Lines = false // The pieces of a block would be short batches.
	made.Rate.Lines = true
}
