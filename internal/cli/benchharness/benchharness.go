// Package benchharness holds the code that `weir bench` shares with the programs in bench/: the protocol between a
// benchmark and its child processes, and some statistics. A child usually runs one weir node. When weir is compared with
// another messaging tool, a child runs a client of that tool instead.
//
// A child reads one ChildConfig and then a series of Requests from stdin, as JSON. It answers each of these messages with
// a Response on stdout. Earlier releases are benchmarked through the same protocol, so the JSON field names must not
// change.
package benchharness

import (
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"os/exec"
	"slices"
	"time"
)

// ChildSubcommand is the command-line argument that makes a program act as a benchmark child.
const ChildSubcommand = "bench-node"

// ChildConfig assigns a child its part in the benchmark pipeline, which is a chain from a tap to a sink.
type ChildConfig struct {
	Index  int    // position in the chain, from 0 for the tap to Hops for the sink; those in between forward records
	Hops   int    // number of edges in the chain
	Size   int    // record size in bytes
	Secret []byte // the cluster's secret
	Join   string // address of the first child; empty for the first child itself
	HTTP   string // HTTP address of the first child; empty for none

	Data     string // names the kind of generated sample data from which the bodies of records are taken
	Compress string // the compression of all edges; empty for automatic
	Host     string // host to listen on; empty for loopback
	// Bulk is the record size in bytes on an optional second edge, from the first node to the last, which carries bulk
	// traffic at full speed during the measurement. 0 means no such edge.
	Bulk int
	// Corpus makes the child print that sample data, the corpus, and exit instead of running a node. Other tools can then be
	// benchmarked with the same data.
	Corpus bool
	// Tunnel connects the relay and the sink where UDP does not. It is nil on all other children.
	Tunnel *Tunnel `json:",omitempty"`
}

// RelayIndex is the ChildConfig.Index of a node without a role, which only relays packets.
const RelayIndex = -1

// Tunnel names the pipes from which a child reads, and to which it writes, the packets of a tunnel.
type Tunnel struct{ In, Out string }

// Operations, the values of Request.Do.
const (
	OpCPU       = "cpu"     // Report the CPU time used.
	OpRecords   = "records" // Send records for as long as Request.For says, and wait for their acks.
	OpArrived   = "arrived" // Wait until Request.Records records have arrived, and report how many did. Only other tools' children support it.
	OpLatencies = "lags"    // Report the latencies since the previous such request.
	OpQUIC      = "quic"    // Measure the throughput of a plain QUIC stream to Request.Addr, without weir's protocol.
	OpTLS       = "tls"     // Do the same with a TLS connection.
	OpProfile   = "profile" // Start a CPU profile in Request.File, or stop it if that is empty.
)

// Request tells a child what to do next.
type Request struct {
	Do      string        // the operation
	For     time.Duration // how long to send
	Every   time.Duration // interval between records; 0 for no pause
	Wait    time.Duration // how much longer than For the request may take before it times out; 0 for the child's default
	Addr    string        // the destination of OpQUIC and OpTLS
	File    string        // the output path of OpProfile
	Records uint64        // how many records OpArrived waits for
}

// Response is the result of a Request. The response to a ChildConfig has the addresses on which the child listens.
type Response struct {
	Error           string        `json:",omitempty"`
	Addr, QUIC, TLS string        `json:",omitempty"` // listen addresses: of the node, and for OpQUIC and OpTLS
	CPU             time.Duration `json:",omitempty"`
	Records, Bulk   uint64        `json:",omitempty"` // records sent along the chain, and on the bulk edge (see ChildConfig.Bulk)
	Took, BulkTook  time.Duration `json:",omitempty"` // how long it took to send Records and Bulk, respectively
	BytesPerSecond  float64       `json:",omitempty"`
	P50, P99        time.Duration `json:",omitempty"` // latency percentiles
}

// ErrChildExited is returned when a child exits without responding.
var ErrChildExited = errors.New("a process ended early")

// Child is the parent's end of the protocol. Closing Stdin makes the child exit.
type Child struct {
	Stdin     io.WriteCloser
	Stdout    io.Reader // only for a child that does not speak the protocol
	responses *json.Decoder
}

// Attach connects c to the stdin and stdout of cmd, which must not have been started yet.
func (c *Child) Attach(cmd *exec.Cmd) error {
	stdin, inErr := cmd.StdinPipe()
	stdout, outErr := cmd.StdoutPipe()
	*c = Child{stdin, stdout, json.NewDecoder(stdout)}
	return cmp.Or(inErr, outErr)
}

// Call sends a ChildConfig, a struct that embeds one, or a Request, and waits for the response.
func (c *Child) Call(request any) (resp Response, err error) {
	_ = json.NewEncoder(c.Stdin).Encode(request) // If the child has exited, the Decode below fails too.
	if c.responses.Decode(&resp) != nil {
		return resp, ErrChildExited
	}
	if resp.Error != "" {
		return resp, errors.New(resp.Error)
	}
	return resp, nil
}

// LatencyResponse builds the response to OpLatencies. It sorts latencies in place.
func LatencyResponse(latencies []time.Duration) Response {
	if len(latencies) == 0 {
		return Response{}
	}
	slices.Sort(latencies)
	return Response{P50: latencies[len(latencies)/2], P99: latencies[len(latencies)*99/100]}
}

// Sorted extracts one metric from each run, and returns the values in ascending order.
func Sorted[R any, F cmp.Ordered](runs []R, metric func(R) F) (values []F) {
	for _, run := range runs {
		values = append(values, metric(run))
	}
	slices.Sort(values)
	return values
}

// Median returns the median of a metric over runs, which must not be empty. For an even number of runs it returns the
// upper of the two middle values.
func Median[R any, F cmp.Ordered](runs []R, metric func(R) F) F {
	return Sorted(runs, metric)[len(runs)/2]
}

// Micros converts a duration to microseconds.
func Micros(d time.Duration) float64 { return float64(d) / float64(time.Microsecond) }
