// Package benchharness has what `weir bench` and the programs in bench/ share: the protocol between a benchmark and its child processes, and
// the statistics. A child reads a Seat and then Orders from stdin, and answers each on stdout. Earlier releases are measured by the same
// JSON, so its fields keep their names.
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

// ChildSubcommand is the argument that makes a program a child.
const ChildSubcommand = "bench-node"

// ChildConfig tells a child what it is.
type ChildConfig struct {
	Index  int // 0: the tap; Hops: the sink; else a copying role
	Hops   int
	Size   int
	Secret []byte
	Join   string // the address of the first child; "" = it is the first
	HTTP   string // of the first; "" = none

	Data     string // the kind of data that records are cut from
	Compress string
	Host     string // to listen on; "" = loopback
	Bulk     int    // bytes of the records on a second edge from the first node to the last; 0 = there is none
	Corpus   bool   // the child only writes the data to stdout
}

// These are the values of Request.Do.
const (
	OpCPU       = "cpu"     // Tell the processor time used.
	OpRecords   = "records" // Send for a time, and wait for the acks.
	OpArrived   = "arrived" // Wait for Records, and tell how many came. It is for tools other than weir.
	OpLatencies = "lags"    // Tell the latencies since the last such order.
	OpQUIC      = "quic"    // Write a raw QUIC stream to Addr.
	OpTLS       = "tls"     // Write a raw TLS stream to Addr.
	OpProfile   = "profile" // Start a CPU profile in File, or end it if File is "".
)

// Request tells a child what to do next.
type Request struct {
	Do      string
	For     time.Duration
	Every   time.Duration // between records; 0 = none
	Wait    time.Duration // how long it may take beyond For; 0 = the child's default
	Addr    string
	File    string
	Records uint64
}

// Response is the result of an Order. The answer to a Seat says where the child listens.
type Response struct {
	Error           string        `json:",omitempty"`
	Addr, QUIC, TLS string        `json:",omitempty"`
	CPU             time.Duration `json:",omitempty"`
	Records, Bulk   uint64        `json:",omitempty"` // on the first and the second edge
	Took, BulkTook  time.Duration `json:",omitempty"`
	BytesPerSecond  float64       `json:",omitempty"`
	P50, P99        time.Duration `json:",omitempty"`
}

// ErrChildExited says that a child has ended without an answer.
var ErrChildExited = errors.New("a process ended early")

// Child is the parent's end of the protocol. Closing Stdin ends the child.
type Child struct {
	Stdin   io.WriteCloser
	answers *json.Decoder
}

// Attach connects to a command that has not started yet.
func (c *Child) Attach(cmd *exec.Cmd) error {
	stdin, inErr := cmd.StdinPipe()
	stdout, outErr := cmd.StdoutPipe()
	*c = Child{stdin, json.NewDecoder(stdout)}
	return cmp.Or(inErr, outErr)
}

// Call sends a Seat, a struct that embeds one, or an Order, and waits for the answer.
func (c *Child) Call(question any) (a Response, err error) {
	_ = json.NewEncoder(c.Stdin).Encode(question) // If the child has ended, its answer does not come.
	if c.answers.Decode(&a) != nil {
		return a, ErrChildExited
	}
	if a.Error != "" {
		return a, errors.New(a.Error)
	}
	return a, nil
}

// LatencyResponse answers OpLatencies. It sorts the latencies.
func LatencyResponse(lags []time.Duration) Response {
	if len(lags) == 0 {
		return Response{}
	}
	slices.Sort(lags)
	return Response{P50: lags[len(lags)/2], P99: lags[len(lags)*99/100]}
}

// Sorted returns one figure of each run, in ascending order.
func Sorted[R any, F cmp.Ordered](runs []R, figure func(R) F) (figures []F) {
	for _, run := range runs {
		figures = append(figures, figure(run))
	}
	slices.Sort(figures)
	return figures
}

// Median returns the median of a figure over at least one run. Of two middle values it takes the upper one.
func Median[R any, F cmp.Ordered](runs []R, figure func(R) F) F {
	return Sorted(runs, figure)[len(runs)/2]
}

// Micros returns a time in microseconds.
func Micros(d time.Duration) float64 { return float64(d) / float64(time.Microsecond) }
