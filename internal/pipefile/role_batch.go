package pipefile

import (
	"cmp"
	"time"

	"weir/internal/configkey"
	"weir/internal/worker/workerconfig"
)

const (
	// defaultBatchWait is how long a line waits for its batch to fill. It is short enough for a client that waits for
	// a response.
	defaultBatchWait = 50 * time.Millisecond
	// maxBatchWait is the largest allowed value of the key "wait". The last batch of an input may never fill, and then
	// waits for all of that time. The limit is therefore well below the 30 s without progress after which a drain times out.
	maxBatchWait = 10 * time.Second
	// defaultConcurrentBatches is how many batches an endpoint receives concurrently. That is enough to keep a model
	// server busy, and few enough that the last one does not time out in the server's queue.
	defaultConcurrentBatches = 4
	// defaultConcurrentRequests is how many requests each node of a role with the key "http" sends concurrently, unless the
	// role's key "capacity" sets another number. It equals stream.CapacityDefault.
	defaultConcurrentRequests = 50
)

// batchType parses the key "batch" of a role, which makes a program or an endpoint receive several lines per call.
// Each line may be a record of its own, and all records of a batch are in progress together. A batch therefore has at
// most MaxCapacity lines, the most records that a role can process concurrently on one node.
//
// TuningOnly declares that changing a setting does not affect the pipeline's results.
var batchType = configkey.Object[workerconfig.Batch]{
	Keys: func(b *workerconfig.Batch) configkey.Set {
		return configkey.Set{
			"lines": configkey.Count(MaxCapacity).Bind(&b.Lines, configkey.TuningOnly, "The maximum number of lines in a batch."),
			"wait":  configkey.Duration(maxBatchWait).Bind(&b.Wait, configkey.TuningOnly, "How long a line waits for its batch to fill (default: 50ms)."),
		}
	},
	Default: workerconfig.Batch{Wait: defaultBatchWait},
	Needs:   []string{"lines"}, // the required keys
	Example: "{lines: 256, wait: 50ms}",
}.Type()

// Requests returns the maximum number of concurrent HTTP requests from each node of a role that calls an endpoint.
func (r Role) Requests() int {
	if r.Batch != nil {
		return cmp.Or(r.Capacity, defaultConcurrentBatches)
	}
	return cmp.Or(r.Capacity, defaultConcurrentRequests)
}
