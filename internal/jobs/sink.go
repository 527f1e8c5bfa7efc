package jobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"unicode/utf8"

	"weir/consensus/state"
	"weir/internal/base/jsonl"
	"weir/stream"
	"weir/topology"
)

// resultIDStride is the distance between the IDs of the results that come from one record. It is 2^64 divided by the
// golden ratio, which also keeps them far from the IDs of other records.
const resultIDStride = 0x9e3779b97f4a7c15

// Sink is the last role of a pipeline that processes jobs. It commits each record that it receives to the cluster's
// Raft log, as results of the job that the record belongs to. Clients read the results from there.
type Sink struct {
	log      Log
	pipeline string
}

// In returns a new Sink that commits the results of the given pipeline to log. It ignores its receiver, which is
// normally the zero Sink: a placeholder that only marks a role as the sink for results until the role is started.
func (*Sink) In(log Log, pipeline string) *Sink { return &Sink{log, pipeline} }

// Load returns no stored state. The sink needs none, because the log deduplicates redelivered results by their IDs.
func (s *Sink) Load(context.Context, uint64) ([]byte, error) { return nil, nil }

// Write commits the records as results, and returns once the log has them. Each JSON value in a record is one result. A
// record that is not JSON, or is too large, causes a stream.Poison error.
func (s *Sink) Write(ctx context.Context, records []stream.Record, _ stream.Seen) error {
	var updates []state.JobUpdate // job updates; here, the results
	for _, r := range records {
		number := NumberOf(&r) // the job's sequence number, from the record's headers; 0 if they have none
		switch {
		case number == 0:
			return stream.Poison(errors.New("the record does not belong to a job: forward the headers of the input record"))
		case len(r.Body) > state.JobBytesMax:
			return stream.Poison(fmt.Errorf("the result has %d bytes, at most %d are allowed: keep it in a file or a store, and return its location",
				len(r.Body), state.JobBytesMax))
		case !utf8.Valid(r.Body):
			return stream.Poison(errors.New("the result is not JSON, since it is not UTF-8" + jsonl.ErrorHint(r.Body)))
		}
		values, ok := jsonl.Values(r.Body)
		if !ok {
			return stream.Poison(fmt.Errorf("the result is not JSON: %.80q%s", r.Body, jsonl.ErrorHint(r.Body)))
		}
		// The record's headers hold a timing for each role that has processed it, in order. The last role made the result.
		timings, role := parseTimings(&r), ""
		if len(timings) > 0 {
			role = timings[len(timings)-1].Role
		}
		first := len(updates)
		for i, value := range values {
			// ID.Path distinguishes the records that descend from one job, and is the same after a redelivery.
			updates = append(updates, state.JobUpdate{Number: number,
				Result: &state.JobResult{ID: r.ID.Path + uint64(i)*resultIDStride, Body: value, Role: role}})
		}
		if len(values) == 0 {
			updates = append(updates, state.JobUpdate{Number: number}) // an empty update, to carry the timings
		}
		// A job's Steps are its timings. Attach them to just one of the record's updates.
		updates[first].Steps = timings
	}
	return proposeUpdates(ctx, s.log, s.pipeline, updates)
}

// Close does nothing.
func (s *Sink) Close() error { return nil }

// numberFromRecordID derives a record's job number from its ID, or returns 0 if the record belongs to no job. This works
// because the tap emits one source record for each job number, in order.
//
// A record normally carries its job number in a header. But a merge that received no output from any branch has no
// headers to pass on, so its output has only an ID.
func numberFromRecordID(p state.Pipeline, id stream.ID) uint64 {
	for _, r := range p.WithDraining().Roles {
		if r.Jobs == nil || id.Source != stream.SourceID(p.Name, r.Name, jobsPartition) {
			continue
		}
		// Jobs are numbered from Base()+1. Base() is 0 until the cluster recovers from a lost quorum. Each recovery raises it,
		// and also starts a new generation of the tap's claim.
		if c, ok := p.Claim(r.Name, jobsPartition); ok && c.Gen != id.Gen && p.Jobs.Base() > 0 {
			return p.Jobs.Base() // the record predates a recovery, so return a number that no job has
		}
		return p.Jobs.Base() + id.Seq + 1
	}
	return 0
}

// WithJobFailures wraps next, a function that stores dead letters, so that a dead letter is also committed to the log as
// the failure of its job. If next is nil, or no node has a data directory, the failure is committed but the dead letter
// itself is not stored. A dead letter of a job that has already ended is discarded.
func WithJobFailures(log Log, node string, next func(context.Context, stream.Letter) error) func(context.Context, stream.Letter) error {
	return func(ctx context.Context, letter stream.Letter) error {
		p, _ := log.State().Pipeline(letter.Pipeline)
		number := cmp.Or(NumberOf(&letter.Record), numberFromRecordID(p, letter.Record.ID))
		if number == 0 && next == nil {
			return fmt.Errorf("%s, and no node stores dead letters", letter.Reason)
		}
		if hasEnded(p.Jobs, number) {
			return nil
		}
		if number > 0 {
			f := state.JobFailure{Role: letter.Role, Node: node, Attempts: letter.Record.Attempt,
				Reason: truncateToTail(letter.Reason), Stderr: truncateToTail(letter.Stderr)}
			if err := proposeUpdates(ctx, log, letter.Pipeline,
				[]state.JobUpdate{{Number: number, Failure: &f, Steps: parseTimings(&letter.Record)}}); err != nil {
				return err
			}
		}
		// Disk is set on a node that has a data directory.
		if next == nil || number > 0 && !slices.ContainsFunc(log.State().Roster, func(n topology.Node) bool { return n.Disk }) {
			return nil
		}
		if job := p.Jobs.OpenAt(number); job != nil && job.Nonce != 0 && letter.Record.Header[HeaderJob] != "" {
			letter.Record.Header = maps.Clone(letter.Record.Header) // The record shares its headers.
			letter.Record.Header[headerNonce] = formatNonce(job)
		}
		return next(ctx, letter)
	}
}

// truncateToTail returns the last maxReasonBytes of text, since the end of an error output is the most informative part.
func truncateToTail(text string) string { return text[max(0, len(text)-maxReasonBytes):] }

// maxReasonBytes limits the failure reason, and separately the program's stderr, that the log stores for a job.
const maxReasonBytes = 2 << 10
