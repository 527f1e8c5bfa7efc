package frame

// A function with `records: table` gets slices, which are Parquet files of several megabytes. They travel as raw bytes,
// since base64 in JSON would cost more than the function. A request is a line with the field table, followed by as many
// bytes as that says. Before its final response, the runner sends these messages, each with the request's id:
//
//	{"runner":"result","bytes":N,"sources":N}              followed by the File and the Sources of a tableslice.Result
//	{"runner":"bad","row":N,"error":TEXT,"attempts":N}     the row with this index has failed for good
//	{"runner":"unusable","error":TEXT}                     no retry can help, and no single row is at fault
//	{"runner":"calling","call":[FROM,TO]} and "called"     around each call, if the request has reports_calls

import (
	"bufio"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"

	"weir/internal/record/tableslice"
	"weir/internal/worker/pool"
)

// RowRange is the index of a row within its slice, and the index after the last row. It identifies a call.
type RowRange [2]int

// A Crash is a call during which a process has died, or has missed its deadline.
type Crash struct {
	Rows  RowRange `json:"rows"`
	Error string   `json:"error"`
}

// SliceRequest is the field table of a request.
type SliceRequest struct {
	Bytes        int     `json:"bytes"`
	FirstRow     int32   `json:"first_row"` // the results of earlier rows have been emitted, so the runner skips those
	ReportsCalls bool    `json:"reports_calls"`
	Crashes      []Crash `json:"crashes"` // the runner treats these calls as failed, without making them
	// Suspects are calls that were running concurrently when a process died. The runner makes each of them alone.
	Suspects []RowRange `json:"suspects"`
}

// A BadRow is a row of a slice that has failed for good.
type BadRow struct {
	Row      int32  `json:"row"`
	Error    string `json:"error"`
	Attempts int    `json:"attempts"`
}

// A SliceCall is the exchange about one slice. The session fills in the response, which the submitter may read once the
// record has ended. If the pool passes the record to a second process, that one continues at Request.FirstRow.
type SliceCall struct {
	Request SliceRequest
	SliceResponse
	// Emit passes on results that are too large to wait for the end of the call. The session's reader calls it.
	Emit func([]tableslice.Result) error
	// EmitErr is the first error of Emit. Later results are discarded.
	EmitErr error
}

// SliceResponse is what a runner has sent about a slice. Outputs wait here up to maxHeldResultBytes, because a retry would
// repeat them.
type SliceResponse struct {
	Results    []tableslice.Result // without Merges
	BadRows    []BadRow
	Unusable   string
	OpenCalls  map[RowRange]bool // those that have begun, and not ended
	IsAnswered bool              // the process has sent its final response

	bytes int // of Results
}

const (
	// maxHeldResultBytes is the size above which the results of complete rows are emitted while the call runs.
	maxHeldResultBytes = 64 << 20
	// maxResponseBytes limits the memory for results that cannot be, because they do not name their rows, or share one.
	maxResponseBytes = 1 << 30
)

type sliceCallKey struct{}

// WithSliceCall returns the context with which to submit a single record that is a slice.
func WithSliceCall(ctx context.Context, call *SliceCall) context.Context {
	return context.WithValue(ctx, sliceCallKey{}, call)
}

func (p *Protocol) takesSlices() bool { return p.cfg.Runner != nil && p.cfg.Runner.TakesSlices }

func sliceCallOf(t *pool.Task) *SliceCall { return t.Context().Value(sliceCallKey{}).(*SliceCall) }

// writeSliceRequest adds the line for a call to the request buffer, and returns the bytes that must follow it.
func (s *session) writeSliceRequest(c *call) (body []byte) {
	r, exchange := c.record(), sliceCallOf(&c.Task)
	skipped := slices.DeleteFunc(exchange.BadRows, func(bad BadRow) bool { return bad.Row >= exchange.Request.FirstRow })
	exchange.SliceResponse = SliceResponse{BadRows: skipped, OpenCalls: make(map[RowRange]bool)}
	exchange.Request.Bytes = len(r.Body)
	header, _ := splitHeadersByUTF8(tableslice.Unmark(r.Header))
	req := request{ID: c.id, Attempt: r.Attempt, content: content{Header: header}, Table: &exchange.Request}
	_ = json.NewEncoder(&s.requestBuf).Encode(&req) // cannot fail for this type and a bytes.Buffer
	return r.Body
}

// sliceMessage has the fields of all messages about a slice.
type sliceMessage struct {
	Event   string   `json:"runner"`
	ID      uint64   `json:"id"` // 0 in a message about the runner itself
	Bytes   int      `json:"bytes"`
	Call    RowRange `json:"call"`
	Sources int      `json:"sources"` // how many follow, with four bytes each in the machine's order
	BadRow
}

// handleSliceMessage handles any message of a runner that takes slices. output has the bytes that follow the line.
func (s *session) handleSliceMessage(ctx context.Context, line []byte, output *bufio.Reader) error {
	var m sliceMessage
	if err := json.Unmarshal(line, &m); err != nil || m.ID == 0 {
		return s.handleRunnerMessage(ctx, line)
	}
	s.mu.Lock()
	i := s.window.find(m.ID)
	if i < 0 {
		s.mu.Unlock()
		return fmt.Errorf("no record with id %d waits for a response", m.ID)
	}
	response := sliceCallOf(&s.window.calls[i].Task)
	s.window.recordResponse(i)
	s.mu.Unlock()

	switch m.Event {
	case "calling":
		response.OpenCalls[m.Call] = true
		s.Pool.MarkResponded() // The runner works, so further crashes are the fault of the slice's rows.
		s.health.RecordProgress()
	case "called":
		delete(response.OpenCalls, m.Call)
	case "unusable":
		response.Unusable = m.Error
	case "bad":
		response.BadRows = append(response.BadRows, m.BadRow)
	case "result":
		if err := response.readResult(&m, output); err != nil {
			return err
		}
		s.emitEarlyResults(response)
	default:
		return fmt.Errorf("unknown event %q", m.Event)
	}
	return nil
}

// emitEarlyResults emits all results but the last, if they are too large to wait, and if the last one starts with a new row.
func (s *session) emitEarlyResults(c *SliceCall) {
	if c.bytes <= maxHeldResultBytes || len(c.Results) < 2 {
		return
	}
	earlier, last := c.Results[:len(c.Results)-1], c.Results[len(c.Results)-1]
	previous := earlier[len(earlier)-1].Sources
	if len(previous) == 0 || len(last.Sources) == 0 || last.Sources[0] <= previous[len(previous)-1] {
		return
	}
	s.mu.Lock()
	s.isEmitting = true
	s.mu.Unlock()
	if c.EmitErr == nil {
		c.EmitErr = c.Emit(earlier)
	}
	c.Request.FirstRow, c.Results, c.bytes = last.Sources[0], []tableslice.Result{last}, len(last.File)
}

func (r *SliceResponse) readResult(m *sliceMessage, output io.Reader) error {
	const sourceBytes = 4
	if m.Bytes < 0 || m.Bytes > tableslice.MaxBytes || m.Sources < 0 || m.Sources > tableslice.MaxBytes/sourceBytes {
		return errors.New("it announces a result that is too large")
	}
	// An error of these reads means that the process has exited, which the next read finds too.
	size := m.Bytes + sourceBytes*m.Sources
	if r.bytes += size; r.bytes > maxResponseBytes {
		r.Results = nil
		r.Unusable = fmt.Sprintf("the results have more than %d MiB: lower rows on the tap", maxResponseBytes>>20)
		_, _ = io.CopyN(io.Discard, output, int64(size))
		return nil
	}
	result := tableslice.Result{File: make([]byte, m.Bytes)}
	_, err := io.ReadFull(output, result.File)
	if err == nil && m.Sources > 0 {
		result.Sources = make([]int32, m.Sources)
		err = binary.Read(output, binary.NativeEndian, result.Sources)
	}
	if err == nil {
		r.Results = append(r.Results, result)
	}
	return nil
}
