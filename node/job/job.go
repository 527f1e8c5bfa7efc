// Package job has the tap and the sink of a pipeline that takes jobs. Give new(job.Tap) to its first role and new(job.Sink) to its last.
package job

import "weir/internal/jobs"

const (
	// HeaderJob is the header that has the ID of a record's job.
	HeaderJob = jobs.HeaderJob
	// WriteBytes is how many bytes of results a Write of the Sink should get.
	WriteBytes = jobs.WriteBytes
)

type (
	// Tap is a shared stream.Tap that reads the jobs of a pipeline. Use the zero value: the node connects it to the log by its method In.
	Tap = jobs.Tap
	// Sink is a stream.Sink that commits each JSON value of a record as a result of its job. Use the zero value, as for Tap.
	Sink = jobs.Sink
	// Log is the cluster's log, with the methods State, Moved and Propose of consensus.Consensus.
	Log = jobs.Log
	// Hands tracks the jobs that the roles of a node work on. Its method Handler wraps a role's handler, and All returns the Work.
	Hands = jobs.Hands
	// Work says that the Role of a Pipeline has worked on the job with the ID Job since the time Since, by the node's clock.
	Work = jobs.Work
)

var (
	// NumberOf returns the number of a record's job, or 0 if it belongs to none.
	NumberOf = jobs.NumberOf
	// Stamp returns a function that copies the headers of a job to the outputs of a role, and adds when the role made them.
	Stamp = jobs.Stamp
	// Failed wraps a function that keeps dead letters, so that it also records the failure of their jobs.
	Failed = jobs.Failed
)
