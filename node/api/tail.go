package api

import "time"

// This file defines the values that `weir peek`, `weir logs` and `weir events` receive in their response streams.

// Peeked is a copy of a record that `weir peek` has captured as it passed along an edge. A Peeked without an ID holds no
// record. It only reports, in Missed, how many records passed without being captured.
type Peeked struct {
	Node   string            `json:"node"`
	ID     string            `json:"id,omitempty"` // the record's ID in hex: its root's source, generation and sequence number, and a hash of how it descends from that root
	Key    []byte            `json:"key,omitempty"`
	Header map[string]string `json:"header,omitempty"`
	Body   []byte            `json:"body,omitempty"`  // truncated to 4 KiB
	Bytes  int               `json:"bytes,omitempty"` // size of the complete body
	Missed uint64            `json:"missed,omitempty"`
}

// LogLine is a line from a node's log.
type LogLine struct {
	Node   string    `json:"node"`
	Time   time.Time `json:"time"`
	Level  string    `json:"level"`
	Role   string    `json:"role,omitempty"`
	Text   string    `json:"text"`             // the message, followed by its key=value attributes
	Missed int       `json:"missed,omitempty"` // number of preceding lines that were dropped
}

// Event describes a change in the cluster. All kinds except "health" are derived from the Raft log. An event of kind
// "log" reports a recovery of that log, and "secret" a change of the cluster's secret. "processor" reports that an HTTP
// worker which registers itself has become available or has gone away.
type Event struct {
	Index uint64    `json:"index"`         // index of the Raft log entry
	Time  time.Time `json:"time,omitzero"` // when the reporting node saw it; for an earlier event, zero unless it is an election
	Kind  string    `json:"kind"`          // node, leader, voters, log, secret, pipeline, claim, health, processor or job
	Name  string    `json:"name"`          // the subject: a node, pipeline, pipeline/role or pipeline/job
	Text  string    `json:"text"`
	// PublicText replaces Text for a client without a token.
	PublicText string `json:"-"`
	// IsHistory marks an event that is derived from the list of elections, and so may be older than the entry at Index.
	IsHistory bool `json:"-"`
}
