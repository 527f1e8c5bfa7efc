// Package job provides the tap (source) and the sink for a pipeline that serves as a job queue. Use new(job.Tap) for
// the pipeline's first role, and new(job.Sink) for its last.
package job

import "weir/internal/jobs"

const (
	// HeaderJob is the header that holds the ID of the job to which a record belongs.
	HeaderJob = jobs.HeaderJob
	// WriteBytes is the recommended batch size, in bytes, for one call of Sink.Write. That many bytes of results fit into
	// one entry of the Raft log.
	WriteBytes = jobs.WriteBytes
)

type (
	// Tap is a stream.Tap that reads the jobs submitted to a pipeline. All nodes of the role see the same jobs. Use the zero
	// value, which is a placeholder: when the role starts, the node replaces it with a tap that reads the cluster's log.
	Tap = jobs.Tap
	// Sink is a stream.Sink that commits each JSON value in a record as a result of the record's job. As with Tap, use the
	// zero value.
	Sink = jobs.Sink
	// Log is the interface to the cluster's Raft log, in which jobs are stored. Its method State returns the replicated
	// state, Propose appends a command, and Moved notifies the caller of the next change of that state.
	// consensus.Consensus implements it.
	Log = jobs.Log
	// Hands is a tracker of the jobs that are in progress on a node. Its method Handler wraps a role's handler to track
	// that role's jobs, and All lists them as Work values.
	Hands = jobs.WorkTracker
	// Work describes a job in progress. Its fields are the job's ID (Job), the Pipeline and Role that are working on it, and
	// the time at which they began (Since), by the node's clock.
	Work = jobs.Work
)

var (
	// NumberOf returns the sequence number of a record's job, or 0 if the record belongs to no job. Unlike the job's ID,
	// the number is new for each attempt to run the job.
	NumberOf = jobs.NumberOf
	// Stamp returns a function that adds job headers to each output of a role. That function copies the headers that
	// identify the job from the input record, and adds one that says when the role started on it and how long it took.
	Stamp = jobs.JobHeaderHook
	// Failed wraps a function that stores dead letters. When a record of a job becomes a dead letter, the returned
	// function also marks that job as failed in the Raft log.
	Failed = jobs.WithJobFailures
)
