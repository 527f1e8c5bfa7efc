package step

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"

	"weir/internal/record/brokermsg"
	"weir/internal/record/docbuffer"
	"weir/internal/record/document"
	"weir/stream"
)

// maxHeaders and maxHeaderBytes are the limits of stream.Out on the number and total size of a record's headers.
const maxHeaders, maxHeaderBytes = 32, 4 << 10

// outputTooLongError returns the error for a line whose output does not fit in a record.
func outputTooLongError(size, recordMax int) error {
	return fmt.Errorf("its output has %d bytes, but the limit for a record is %d: raise record-max", size, recordMax)
}

// portBuffer accumulates the output lines for one port, until the worker emits them as one or more records. A worker, in
// this package, is the state with which one goroutine runs a built-in step over the lines of a record. It has one buffer
// per port, and empties all of them at the end of each input record.
type portBuffer struct {
	port string
	// sharedPrefixLen avoids copying lines that pass through unchanged. If it is positive, the output is the first
	// sharedPrefixLen bytes of the input record, counting a newline after each line, and text is empty. The prefix is
	// copied to text only when a line is added that is not the record's next line.
	sharedPrefixLen int
	text            []byte   // each line ends in a newline, so one empty line differs from no lines
	lineNumbers     []uint64 // each line's line number in the tap's input; empty unless worker.tracksLineNumbers
}

// reset empties o. It releases a buffer that has grown very large because one line had many outputs.
func (o *portBuffer) reset(recordMax int) {
	if cap(o.text)/4 > recordMax {
		o.text, o.lineNumbers = nil, nil
	}
	o.sharedPrefixLen, o.text, o.lineNumbers = 0, o.text[:0], o.lineNumbers[:0]
}

// extendOutput makes text the new content of o. text must be o.text followed by addedLines more lines, all produced by
// the current input line. If o then holds enough to fill an output record, extendOutput sets w.hasFullRecord.
func (w *worker) extendOutput(o *portBuffer, text []byte, addedLines int) {
	if w.lineAsText != nil && w.combiner == nil {
		text = w.restoreBuffers(text, len(o.text))
	}
	o.text = text
	w.hasFullRecord = w.hasFullRecord || len(text)-1 > w.cfg.RecordMax
	if w.tracksLineNumbers {
		number := w.numbering.lineNumber(w.lineIndex)
		for range addedLines {
			o.lineNumbers = append(o.lineNumbers, number)
		}
	}
}

// passThrough adds the current line to o unchanged, without copying it if possible.
func (w *worker) passThrough(o *portBuffer, line []byte) {
	// The shared prefix can grow if it ends exactly where the current line starts in the input record.
	if len(o.text) == 0 && o.sharedPrefixLen == w.lineOffset && w.lineUnmodified {
		o.sharedPrefixLen += len(line) + 1
		w.extendOutput(o, o.text, 1)
		return
	}
	w.appendOutput(o, line, 1)
}

// appendOutput copies text to o. text holds the given number of lines, and the last one has no newline.
func (w *worker) appendOutput(o *portBuffer, text []byte, lines int) {
	if o.sharedPrefixLen > 0 {
		o.text, o.sharedPrefixLen = append(o.text, w.record.Body[:o.sharedPrefixLen]...), 0
	}
	w.extendOutput(o, append(append(o.text, text...), '\n'), lines)
}

// flushOnPortChange keeps the outputs in input order, if the config asks for that (Config.Interleaves). If the current
// line went to a different port than the lines before it, those lines are emitted first.
func (w *worker) flushOnPortChange(ctx context.Context) error {
	for k := range w.outputs {
		if o := &w.outputs[k]; o != w.lastOutput && (o.sharedPrefixLen > 0 || len(o.text) > 0) {
			err := w.emitBuffer(ctx, w.lastOutput, true)
			w.lastOutput.reset(w.cfg.RecordMax)
			w.lastOutput = o
			return err
		}
	}
	return nil
}

// NumberedPorts returns the order of ports in which the data path must number the step's outputs, or nil if the order of
// emission will do.
//
// An output's ID depends on its number among the outputs of its record. Releases up to 0.4.0 emitted all outputs for one
// port before those for the next, and a sink may have stored the resulting IDs. A step that emits in input order
// alternates between its ports, so its outputs keep those IDs only if they are still numbered port by port.
func (s *stepHandler) NumberedPorts() []string {
	if !s.cfg.Interleaves {
		return nil
	}
	// Ports are the step's built-in ports, Routes are those that the user has defined, and "" is the default port.
	return slices.Concat(s.cfg.traits.Ports, s.cfg.traits.Routes, []string{""})
}

// emitFullRecords emits the records that are already full. This bounds the memory for an input record whose outputs
// are many times its own size.
func (w *worker) emitFullRecords(ctx context.Context) error {
	w.hasFullRecord = false
	for k := range w.outputs {
		if err := w.emitBuffer(ctx, &w.outputs[k], false); err != nil {
			return err
		}
	}
	return nil
}

// emitBuffer emits the lines of o, packed into records that are as large as possible. Unless flushAll is set, the lines
// of the last record stay in the buffer.
func (w *worker) emitBuffer(ctx context.Context, o *portBuffer, flushAll bool) error {
	text, numbers := o.text, o.lineNumbers
	if o.sharedPrefixLen > 0 && flushAll {
		text = w.record.Body[:o.sharedPrefixLen-1]
	} else if len(text) > 0 {
		text = text[:len(text)-1]
	} else {
		return nil
	}
	for {
		end := w.firstRecordEnd(text)
		if end == len(text) && !flushAll {
			o.text, o.lineNumbers = append(append(o.text[:0], text...), '\n'), append(o.lineNumbers[:0], numbers...)
			return nil
		}
		lines := len(numbers)
		if w.tracksLineNumbers && end < len(text) {
			lines = int(stream.Lines(text[:end]))
		}
		out := stream.Out{Body: text[:end], Port: o.port}
		// Only an aggregate step has a combiner, which sums up many lines in a partial result. Such an output belongs to no
		// single input line, so it inherits no key or headers.
		if w.combiner == nil {
			out.Key, out.Header, out.Buffers = w.record.Key, w.outputHeaders(numbers[:lines]), w.record.Buffers
		}
		// If a record is a single broker message with several lines, its header brokermsg.HeaderValue tells a sink to write them
		// as one message again. That is wrong once the lines have changed.
		if out.Header[brokermsg.HeaderValue] != "" && bytes.Contains(out.Body, newline) && !bytes.Equal(out.Body, w.record.Body) {
			out.Header = maps.Clone(out.Header)
			delete(out.Header, brokermsg.HeaderValue) // Each output line becomes a broker message of its own.
		}
		if err := w.dest.emit(ctx, w.recordIndex, out); err != nil || end == len(text) {
			return err
		}
		text, numbers = text[end+1:], numbers[lines:]
	}
}

// forwardTombstone forwards the current record, a broker message without a value, on every port that accepts such
// tombstones. Earlier values for its key may have been sent to any of them.
func (w *worker) forwardTombstone(ctx context.Context) error {
	for _, port := range w.cfg.Tombstones {
		if err := w.dest.emit(ctx, w.recordIndex, stream.Out{Key: w.record.Key, Header: w.record.Header, Port: port}); err != nil {
			return err
		}
	}
	return nil
}

// firstRecordEnd returns the offset in text at which the first output record ends. No line of text may be longer than
// a record.
func (w *worker) firstRecordEnd(text []byte) int {
	end := -1
	switch {
	// The record is an entire file, and the step is one that only forwards its input (Passes). The file is never split.
	case w.isWholeFile && w.cfg.traits.Passes:
	case document.IsMarked(text, w.record.Header): // The step forwards a document.
	// With OneToOne, each output line is a record of its own. That does not apply to an aggregate's partial results.
	case w.cfg.OneToOne && w.combiner == nil:
		end = bytes.IndexByte(text, '\n')
	case len(text) > w.cfg.RecordMax:
		if end = bytes.LastIndexByte(text[:w.cfg.RecordMax+1], '\n'); end < 0 { // Types do not count toward the limit.
			end = bytes.IndexByte(text, '\n')
		}
	}
	if end < 0 {
		return len(text)
	}
	return end
}

// outputHeaders returns the headers for an output record whose lines have the given input line numbers. The map is
// valid only until the next call.
func (w *worker) outputHeaders(numbers []uint64) map[string]string {
	// If a step transforms a record that is an entire file, the output consists of ordinary lines.
	if w.isWholeFile && !w.cfg.traits.Passes {
		clear(w.headerBuf)
		maps.Copy(w.headerBuf, w.record.Header)
		delete(w.headerBuf, stream.HeaderRecord) // this header marked the record as an entire file
		return w.headerBuf
	}
	if !w.tracksLineNumbers {
		return w.record.Header
	}
	// If each line came from its own broker message, the header HeaderMessages lists the offsets, keys and so on of those
	// messages. Rebuild it for the lines of this output.
	if w.messages.IsPerLine() {
		clear(w.headerBuf)
		maps.Copy(w.headerBuf, w.record.Header)
		w.headerBuf[brokermsg.HeaderMessages] = w.messages.HeaderForLines(numbers)
		return w.headerBuf
	}
	lineNumbers := w.numbering.encodeHeader(numbers)
	// The header stream.HeaderAt says where in the tap's input the lines came from. It is omitted if it does not fit.
	if lineNumbers == "" || !w.canAddHeaders(1, len(stream.HeaderAt)+len(lineNumbers)) {
		return w.record.Header
	}
	clear(w.headerBuf)
	maps.Copy(w.headerBuf, w.record.Header)
	w.headerBuf[stream.HeaderAt] = lineNumbers
	return w.headerBuf
}

// canAddHeaders reports whether the current record stays within the header limits if the given number of headers, with
// the given total size, is added.
func (w *worker) canAddHeaders(extraHeaders, extraBytes int) bool {
	return headersFit(w.record.Header, extraHeaders, extraBytes)
}

// headersFit is canAddHeaders for an arbitrary header map. The caller passes the size of the extra headers as totalBytes.
func headersFit(header map[string]string, extraHeaders, totalBytes int) bool {
	for name, value := range header {
		totalBytes += len(name) + len(value)
	}
	return len(header)+extraHeaders <= maxHeaders && totalBytes <= maxHeaderBytes
}

// extendDefaultOutput adds one line to the default output. text must be that output's buffer with the new line appended, without
// a trailing newline.
func (w *worker) extendDefaultOutput(text []byte) error {
	if line := text[len(w.defaultOutput.text):]; docbuffer.Exceeds(line, w.cfg.RecordMax) {
		return outputTooLongError(len(line), w.cfg.RecordMax)
	}
	w.extendOutput(w.defaultOutput, append(text, '\n'), 1)
	return nil
}
