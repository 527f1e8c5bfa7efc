// Package job provides the tap (source) and the sink for a pipeline that serves as a job queue. Use new(job.Tap) for
// the pipeline's first role, and new(job.Sink) for its last.
package job

import "weir/internal/jobs"

const (
	// HeaderJob is the header that holds the ID of the job to which a record belongs.
	HeaderJob = jobs.HeaderJob
	// WriteBytes is the recommended number of bytes of results for one Write to the Sink.
	WriteBytes = jobs.WriteBytes
)

type (
	// Tap is a shared stream.Tap that reads the jobs submitted to a pipeline. Use the zero value. The node connects it to
	// the cluster's log by calling its method In.
	Tap = jobs.Tap
	// Sink is a stream.Sink that commits each JSON value in a record as a result of the record's job. As with Tap, use the
	// zero value.
	Sink = jobs.Sink
	// Log is the cluster's Raft log. It has the methods State, Moved and Propose of consensus.Consensus.
	Log = jobs.Log
	// Hands tracks the jobs that are in progress on a node. Its method Handler wraps a role's handler to track that role's
	// jobs, and All lists them as Work values.
	Hands = jobs.Hands
	// Work describes a job in progress: Role of Pipeline has been working on the job with the ID Job since the time Since,
	// by the node's clock.
	Work = jobs.Work
)

var (
	// NumberOf returns the number of a record's job, or 0 if the record belongs to no job.
	NumberOf = jobs.NumberOf
	// Stamp returns a function that copies a job's headers to the outputs of a role, and adds the time at which the role
	// produced them.
	Stamp = jobs.Stamp
	// Failed wraps a function that stores dead letters, so that it also records the failure of their jobs.
	Failed = jobs.Failed
)
