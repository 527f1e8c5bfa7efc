// Package job provides the tap (source) and the sink for a pipeline that serves as a job queue. Use new(job.Tap) for
// the pipeline's first role, and new(job.Sink) for its last.
package job

import "weir/internal/jobs"

// HeaderJob is the header that holds the ID of the job to which a record belongs.
const HeaderJob = jobs.HeaderJob

type (
	// Tap is a stream.Tap that reads the jobs submitted to a pipeline. All nodes of the role see the same jobs. Use the zero
	// value, which is a placeholder: when the role starts, the node replaces it with a tap that reads the cluster's log.
	Tap = jobs.Tap
	// Sink is a stream.Sink that commits each JSON value in a record as a result of the record's job. As with Tap, use the
	// zero value.
	Sink = jobs.Sink
)
