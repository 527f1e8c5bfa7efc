package step

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"

	"weir/internal/brokermsg"
	"weir/stream"
)

// headersMax and headerBytesMax are the limits of stream.Out.
const headersMax, headerBytesMax = 32, 4 << 10

// tooLong is why a line fails whose output no record can hold.
func tooLong(size, recordMax int) error {
	return fmt.Errorf("its output has %d bytes, and a record at most %d: raise record-max", size, recordMax)
}

// output is the lines for one port that have not left yet.
type output struct {
	port string
	// same is how many bytes at the start of the record are the output, with a newline behind each line. They are copied only when a line
	// follows that is not the record's next. If it is above 0, text is empty.
	same    int
	text    []byte   // lines, each with a newline: so an empty line differs from none
	numbers []uint64 // in the input, one for each line; empty unless the worker is numbered
}

// reset empties o. It lets go of a buffer that one line with many outputs has made large.
func (o *output) reset(recordMax int) {
	if cap(o.text)/4 > recordMax {
		o.text, o.numbers = nil, nil
	}
	o.same, o.text, o.numbers = 0, o.text[:0], o.numbers[:0]
}

// add takes text for the output's: it has so many lines more, which came of the current line.
func (w *worker) add(o *output, text []byte, lines int) {
	o.text = text
	w.full = w.full || len(text)-1 > w.cfg.RecordMax
	if w.numbered {
		number := w.place.number(w.index)
		for range lines {
			o.numbers = append(o.numbers, number)
		}
	}
}

// pass adds the current line to an output as it is.
func (w *worker) pass(o *output, line []byte) {
	if len(o.text) == 0 && o.same == w.offset && w.exact {
		o.same += len(line) + 1
		w.add(o, o.text, 1)
		return
	}
	w.addCopy(o, line, 1)
}

// addCopy adds so many lines to an output. The last one lacks its newline.
func (w *worker) addCopy(o *output, text []byte, lines int) {
	if o.same > 0 {
		o.text, o.same = append(o.text, w.record.Body[:o.same]...), 0
	}
	w.add(o, append(append(o.text, text...), '\n'), lines)
}

// endRun hands on the lines before the current one, if that has gone to another port.
func (w *worker) endRun(ctx context.Context) error {
	for k := range w.outputs {
		if o := &w.outputs[k]; o != w.run && (o.same > 0 || len(o.text) > 0) {
			err := w.emit(ctx, w.run, true)
			w.run.reset(w.cfg.RecordMax)
			w.run = o
			return err
		}
	}
	return nil
}

// NumberedPorts returns the ports in the order in which a step emits at them unless it interleaves. Package stream numbers the outputs of
// one that does in this order too. So their IDs are those that releases up to 0.4.0 gave, which a sink may have stored.
func (s *step) NumberedPorts() []string {
	if !s.cfg.Interleaves {
		return nil
	}
	return slices.Concat(s.cfg.traits.Ports, s.cfg.traits.Routes, []string{""})
}

// emitFull hands on the records that are full, so that a record whose outputs are many times its size needs no more memory than others.
func (w *worker) emitFull(ctx context.Context) error {
	w.full = false
	for k := range w.outputs {
		if err := w.emit(ctx, &w.outputs[k], false); err != nil {
			return err
		}
	}
	return nil
}

// emit hands on the lines of an output in records that are as large as may be. Unless all is set, it keeps those of the last record.
func (w *worker) emit(ctx context.Context, o *output, all bool) error {
	text, numbers := o.text, o.numbers
	if o.same > 0 && all {
		text = w.record.Body[:o.same-1]
	} else if len(text) > 0 {
		text = text[:len(text)-1]
	} else {
		return nil
	}
	for {
		end := w.cut(text)
		if end == len(text) && !all {
			o.text, o.numbers = append(append(o.text[:0], text...), '\n'), append(o.numbers[:0], numbers...)
			return nil
		}
		lines := len(numbers)
		if w.numbered && end < len(text) {
			lines = int(stream.Lines(text[:end]))
		}
		out := stream.Out{Body: text[:end], Port: o.port}
		if w.combiner == nil { // partial results are of many lines
			out.Key, out.Header = w.record.Key, w.headerOf(numbers[:lines])
		}
		if out.Header[brokermsg.HeaderValue] != "" && bytes.Contains(out.Body, newline) && !bytes.Equal(out.Body, w.record.Body) {
			out.Header = maps.Clone(out.Header)
			delete(out.Header, brokermsg.HeaderValue) // Each output is a message of its own.
		}
		if err := w.to.emit(ctx, w.i, out); err != nil || end == len(text) {
			return err
		}
		text, numbers = text[end+1:], numbers[lines:]
	}
}

// passTombstone hands the record on by every port that takes tombstones, since earlier values of its key may have left by any.
func (w *worker) passTombstone(ctx context.Context) error {
	for _, port := range w.cfg.Tombstones {
		if err := w.to.emit(ctx, w.i, stream.Out{Key: w.record.Key, Header: w.record.Header, Port: port}); err != nil {
			return err
		}
	}
	return nil
}

// cut returns where the first record of an output ends. No line of text is longer than a record.
func (w *worker) cut(text []byte) int {
	end := -1
	switch {
	case w.file && w.cfg.traits.Passes: // a file that is passed on stays whole
	case w.cfg.OneToOne && w.combiner == nil:
		end = bytes.IndexByte(text, '\n')
	case len(text) > w.cfg.RecordMax:
		end = bytes.LastIndexByte(text[:w.cfg.RecordMax+1], '\n')
	}
	if end < 0 {
		return len(text)
	}
	return end
}

// headerOf returns the headers of an output whose lines have these numbers in the input. They are lent until the next call.
func (w *worker) headerOf(numbers []uint64) map[string]string {
	if w.file && !w.cfg.traits.Passes { // what is made of a file is lines
		clear(w.header)
		maps.Copy(w.header, w.record.Header)
		delete(w.header, stream.HeaderRecord)
		return w.header
	}
	if !w.numbered {
		return w.record.Header
	}
	if w.messages.IsPerLine() {
		clear(w.header)
		maps.Copy(w.header, w.record.Header)
		w.header[brokermsg.HeaderMessages] = w.messages.HeaderForLines(numbers)
		return w.header
	}
	at := w.place.header(numbers)
	if at == "" || !w.hasRoom(1, len(stream.HeaderAt)+len(at)) {
		return w.record.Header
	}
	clear(w.header)
	maps.Copy(w.header, w.record.Header)
	w.header[stream.HeaderAt] = at
	return w.header
}

// hasRoom reports whether the record could have so many headers more, of this size together.
func (w *worker) hasRoom(headers, size int) bool { return hasRoom(w.record.Header, headers, size) }

func hasRoom(header map[string]string, headers, size int) bool {
	for name, value := range header {
		size += len(name) + len(value)
	}
	return len(header)+headers <= headersMax && size <= headerBytesMax
}
