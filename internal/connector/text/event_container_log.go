package text

import (
	"bytes"
	"encoding/json"
	"slices"

	"weir/internal/base/fieldpath"
	"weir/internal/base/jsonl"
	"weir/internal/base/rawjson"
)

// This file parses the log formats of container runtimes: that of Kubernetes' Container Runtime Interface (CRI), and
// Docker's json-file. Both wrap each line that a container prints with a timestamp and a stream name, and both break a
// long line into several entries. An EventJoiner, which builds multi-line events, uses these parsers to unwrap the lines.
// The parsers do no I/O.

// streamNames lists the output streams of a container. A stream is identified by its index in this list.
var streamNames = []string{"stdout", "stderr"}

// noStream is the stream of a line that does not match the format of its log.
const noStream = -1

// A logEntry is one parsed line of a log file.
type logEntry struct {
	time    []byte
	stream  int // an index into streamNames, or noStream
	text    []byte
	partial bool // The next entry of the same stream continues this line.
	// attrs holds the tag and labels that Docker has logged for the container, or is nil if there are none. It has the form
	// ,"attrs":{...} so that it can be appended to the members of the event's JSON object.
	attrs []byte
}

// parseEntry parses one line in the log format j.format. The text of the result is valid until the next call. A line
// that does not match the format is returned as it is, with noStream.
func (j *EventJoiner) parseEntry(line []byte) logEntry {
	line = bytes.TrimPrefix(line, []byte("\ufeff"))
	e := logEntry{text: line}
	switch j.format {
	case "cri":
		e = parseCRIEntry(line)
	case "docker":
		e = j.parseDockerEntry(line)
	}
	if e.stream == noStream {
		return logEntry{stream: noStream, text: line}
	}
	return e
}

// parseCRIEntry parses "TIME STREAM TAGS TEXT". The tags are separated by colons, and the first is P for a partial line
// or F for a full one.
func parseCRIEntry(line []byte) logEntry {
	space := []byte(" ")
	time, rest, _ := bytes.Cut(line, space)
	streamName, rest, _ := bytes.Cut(rest, space)
	tags, text, _ := bytes.Cut(rest, space)
	tag, _, _ := bytes.Cut(bytes.TrimSuffix(tags, []byte("\r")), []byte(":"))
	if string(tag) != "P" && string(tag) != "F" {
		return logEntry{stream: noStream}
	}
	return logEntry{time: time, stream: slices.Index(streamNames, string(streamName)), text: text, partial: tag[0] == 'P'}
}

// parseDockerEntry parses a line written by the json-file log driver. The entry is partial unless its text ends with a
// newline.
func (j *EventJoiner) parseDockerEntry(line []byte) logEntry {
	quotedText, streamName, time, isTypical := splitTypicalDockerLine(line)
	var attrs []byte
	if !isTypical {
		var fields struct {
			Log, Attrs   json.RawMessage
			Stream, Time string
		}
		if json.Unmarshal(line, &fields) != nil || !bytes.HasPrefix(fields.Log, []byte(`"`)) {
			return logEntry{stream: noStream}
		}
		quotedText = fields.Log
		streamName = []byte(fields.Stream)
		time = []byte(fields.Time)
		if bytes.HasPrefix(fields.Attrs, []byte("{")) {
			attrs = append([]byte(`,"attrs":`), jsonl.FixUnicode(fields.Attrs)...)
		}
	}
	j.unquoted = fieldpath.AppendUnquoted(j.unquoted[:0], quotedText)
	text, complete := bytes.CutSuffix(j.unquoted, newline)
	return logEntry{time: time, stream: slices.Index(streamNames, string(streamName)), text: text, partial: !complete, attrs: attrs}
}

// splitTypicalDockerLine is a fast path that avoids encoding/json. It handles a line with exactly the members "log",
// "stream" and "time", laid out as Docker writes them. quotedText is the value of "log", including its quotes.
//
// Without it, a run that unwraps a Docker log into a file takes 3.7 times the CPU time.
func splitTypicalDockerLine(line []byte) (quotedText, streamName, time []byte, ok bool) {
	const prefix = `{"log":"`
	if !bytes.HasPrefix(line, []byte(prefix)) {
		return nil, nil, nil, false
	}
	rest := line[len(prefix)-1:]
	quotedText = rawjson.FirstValue(rest)
	rest, ok = bytes.CutPrefix(rest[len(quotedText):], []byte(`,"stream":"`))
	streamName, rest, _ = bytes.Cut(rest, []byte(`","time":"`))
	time, rest, _ = bytes.Cut(rest, []byte(`"`))
	return quotedText, streamName, time, ok && len(streamName) == len("stdout") && string(rest) == "}"
}
