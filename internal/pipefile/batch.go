package pipefile

import (
	"cmp"
	"time"

	"weir/internal/configkey"
	"weir/node/worker"
)

const (
	// batchWaitDefault is short enough for a client that waits for its answer.
	batchWaitDefault = 50 * time.Millisecond
	// batchWaitMax is well below the 30 s of silence after which a drain gives up. The last batch of an input waits so long too.
	batchWaitMax = 10 * time.Second
	// batchRequestsDefault is how many batches an endpoint gets at once. That keeps a model busy, and the last one does not time out in line.
	batchRequestsDefault = 4
	// requestsDefault is how many requests a node of an http role makes at once, unless the file says otherwise (stream.CapacityDefault).
	requestsDefault = 50
)

// batchType reads the key batch. A node must be able to hold a record for each line.
var batchType = configkey.Object[worker.Batch]{
	Keys: func(b *worker.Batch) configkey.Set {
		return configkey.Set{
			"lines": configkey.Count(MaxCapacity).Bind(&b.Lines, configkey.TuningOnly, "The most lines of a batch."),
			"wait":  configkey.Duration(batchWaitMax).Bind(&b.Wait, configkey.TuningOnly, "How long a line waits for its batch to fill (default: 50ms)."),
		}
	},
	Default: worker.Batch{Wait: batchWaitDefault},
	Needs:   []string{"lines"},
	Example: "{lines: 256, wait: 50ms}",
}.Type()

// Requests returns how many requests a node of an http role makes at once.
func (r Role) Requests() int {
	if r.Batch != nil {
		return cmp.Or(r.Capacity, batchRequestsDefault)
	}
	return cmp.Or(r.Capacity, requestsDefault)
}
