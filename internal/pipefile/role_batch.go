package pipefile

import (
	"cmp"
	"time"

	"weir/internal/configkey"
	"weir/node/worker"
)

const (
	// defaultBatchWait is how long a line waits for its batch to fill. It is short enough for a client that waits for
	// a response.
	defaultBatchWait = 50 * time.Millisecond
	// maxBatchWait is well below the 30 s without progress after which a drain times out. That matters because the
	// last batch of an input waits for the full time.
	maxBatchWait = 10 * time.Second
	// defaultConcurrentBatches is how many batches an endpoint receives concurrently. That is enough to keep a model
	// server busy, and few enough that the last one does not time out in the server's queue.
	defaultConcurrentBatches = 4
	// defaultConcurrentRequests is how many requests each node of an http role sends concurrently, unless the file sets
	// capacity. It equals stream.CapacityDefault.
	defaultConcurrentRequests = 50
)

// batchType parses the `batch` setting of a role, which makes a program or an endpoint receive several lines per call.
// Each line may be a record of its own, so a batch is limited to MaxCapacity, the most records that a role can process
// concurrently on one node. TuningOnly declares that changing a setting does not affect the pipeline's results.
var batchType = configkey.Object[worker.Batch]{
	Keys: func(b *worker.Batch) configkey.Set {
		return configkey.Set{
			"lines": configkey.Count(MaxCapacity).Bind(&b.Lines, configkey.TuningOnly, "The most lines of a batch."),
			"wait":  configkey.Duration(maxBatchWait).Bind(&b.Wait, configkey.TuningOnly, "How long a line waits for its batch to fill (default: 50ms)."),
		}
	},
	Default: worker.Batch{Wait: defaultBatchWait},
	Needs:   []string{"lines"}, // the required keys
	Example: "{lines: 256, wait: 50ms}",
}.Type()

// Requests returns how many requests each node of an http role sends concurrently.
func (r Role) Requests() int {
	if r.Batch != nil {
		return cmp.Or(r.Capacity, defaultConcurrentBatches)
	}
	return cmp.Or(r.Capacity, defaultConcurrentRequests)
}
