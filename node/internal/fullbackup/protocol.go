package fullbackup

import (
	"bytes"
	"encoding/json"
	"io"
	"net"
	"time"

	"weir/consensus/state"
	"weir/internal/backupfile"
	"weir/internal/roleconfig"
	"weir/node/internal/quiesce"
	"weir/stream/wire"
	"weir/topology"
)

const (
	// stepTimeout is how long a participant may work on a request other than an export.
	stepTimeout = 5 * time.Second
	// holdTimeout is how long either side waits for the other's next message while the taps are held.
	holdTimeout = 2 * stepTimeout
	// exportStallTimeout is how long the coordinator waits for the next bytes of an export.
	exportStallTimeout = time.Minute
	// maxMessageBytes limits a request or a response, which is no larger than the replicated state.
	maxMessageBytes = 16 << 20
	// chunkBytes is how much of a shard, or of the dead letters, is in memory at a time.
	chunkBytes = 256 << 10
)

// operation is what a request asks of a participant.
type operation string

const (
	opSettle         operation = "settle"   // add holds, commit the checkpoints, and report what is in flight
	opCopyFiles      operation = "copy"     // copy the files of taps and sinks
	opSnapshot       operation = "snapshot" // take snapshots, and list the dead letters
	opRelease        operation = "release"  // end all holds
	opExportLetters  operation = "letters"  // send the listed dead letters as sections, and then the response
	opExportShards   operation = "shards"   // the same for the snapshots and the copied files
	opExportRestored operation = "restored" // the same for the files that a restore has left for a role
)

type request struct {
	Op        operation
	Hold      []roleconfig.Key // for opSettle
	Pipelines []string         // for opSettle and opCopyFiles
	Shards    []shardRequest   // for opSnapshot
	Letters   letterSelection  // for opSnapshot
	Role      roleconfig.Key   // for opExportRestored
	Node      topology.NodeID  // for opExportRestored: the node that is to run Role
}

// letterSelection selects dead letters by their pipeline. The zero value selects all.
type letterSelection struct {
	Only   string
	Except []string
}

// shardRequest names a shard, with the checkpoints of the unfinished partitions whose records may reach it.
type shardRequest struct {
	Pipeline    string
	Shard       state.Shard
	Checkpoints []wire.LowWater
}

type response struct {
	InFlight quiesce.InFlightResponse // by the labels of roleLabel
	Error    string
}

// roundTrip sends a request and returns the response. For an export, it passes each section to visit.
func roundTrip(conn net.Conn, req request, visit func(backupfile.Section, io.Reader) error) (resp response, err error) {
	in := timeoutReader{conn, holdTimeout}
	_ = conn.SetWriteDeadline(time.Now().Add(holdTimeout)) // If the stream is closed, the write fails too.
	err = writeMessage(conn, req)
	if err == nil && visit != nil {
		in.timeout = exportStallTimeout
		err = backupfile.ReadSections(in, visit)
	}
	if err == nil {
		err = readMessage(in, &resp)
	}
	return resp, err
}

func writeMessage(w io.Writer, message any) error {
	b, err := json.Marshal(message)
	if err != nil {
		return err
	}
	return backupfile.WriteFrame(w, b)
}

func readMessage(r io.Reader, message any) error {
	b, err := backupfile.ReadFrame(r, new(bytes.Buffer), maxMessageBytes)
	if err != nil {
		return err
	}
	return json.Unmarshal(b, message)
}

// timeoutReader fails a read that gets no data within timeout. A timeout of 0 means no limit.
type timeoutReader struct {
	conn    net.Conn
	timeout time.Duration
}

func (r timeoutReader) Read(p []byte) (int, error) {
	var deadline time.Time
	if r.timeout > 0 {
		deadline = time.Now().Add(r.timeout)
	}
	_ = r.conn.SetReadDeadline(deadline) // If the stream is closed, the read fails too.
	return r.conn.Read(p)
}
