package kafkaconfig

import (
	"bytes"
	"regexp"
	"slices"
	"strings"
	"time"

	"weir/internal/base/jsonl"
	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/fileseries"
	"weir/internal/record/brokermsg"
	"weir/stream"
)

// MaxTopics is how many topics one tap may read. Each topic has its own connections and buffers on every node that
// reads it.
const MaxTopics = 128

// isPattern reports whether an entry of the tap's "topic" setting is a pattern. Kafka allows neither ^ nor * in a topic
// name.
func isPattern(entry string) bool {
	return strings.HasPrefix(entry, "^") || strings.Contains(entry, "*")
}

// patternToRegexp returns the regular expression for a pattern. As in librdkafka, a pattern that begins with ^ already
// is a regular expression. In any other pattern, * matches any text.
func patternToRegexp(entry string) string {
	if !strings.HasPrefix(entry, "^") {
		entry = "^" + strings.ReplaceAll(regexp.QuoteMeta(entry), `\*`, ".*") + "$"
	}
	return entry
}

// NamesAndPatterns returns the topics that the tap names explicitly, and the regular expressions of its patterns.
func (s *TapSettings) NamesAndPatterns() (names, patterns []string) {
	if len(s.Topics) == 0 {
		return []string{s.Topic}, nil
	}
	for _, entry := range s.Topics {
		if isPattern(entry) {
			patterns = append(patterns, patternToRegexp(entry))
		} else {
			names = append(names, entry)
		}
	}
	return names, patterns
}

// parseSinkTopic parses the key "topic" of a sink in the pipeline file. The name may have placeholders, so it is
// validated by expanding it with sample values.
func parseSinkTopic(d *configkey.Decoder, n configkey.Node, keyName string) (string, error) {
	name, err := d.ExpandedText(n, keyName)
	if err != nil || d.IsUnresolved(name) { // A name with a ${VARIABLE} that has no value yet cannot be validated.
		return name, err
	}
	if err := fileseries.CheckName(name); err != nil {
		return "", d.Errorf(n, "topic: %v", err)
	}
	if (fileseries.Series{Name: name}).Numbered() {
		return "", d.Errorf(n, "topic has {n}, which numbers files and objects: leave it out")
	}
	// Fill the placeholders with an arbitrary node ID, time and field values, and check the result as a topic name.
	sample := *n
	sample.Value = fileseries.SampleName(connector.Env{Node: "x"}.ExpandNode(name), time.Time{})
	_, err = readTopic(d, &sample, keyName) // parses a plain name, and applies Kafka's naming rules
	return name, err
}

// NewTopicExpander returns the NameExpander for the topic's placeholders, or nil if the sink has a single topic.
func NewTopicExpander(s *SinkSettings, env connector.SinkEnv) *fileseries.NameExpander {
	if topic := env.ExpandNode(s.Topic); fileseries.HasField(topic) || fileseries.HasTime(topic) {
		return fileseries.NewNameExpander(topic, env.Time, fileseries.TopicAlphabet).WithZone(env.NameZone()) // Dates in the name use the sink's time zone.
	}
	return nil
}

// NewRejectFunc returns a function that predicts, without a broker, which lines of a record the sink would reject:
// those from which no topic name can be built. It returns nil for a sink with a single topic. A line that lacks the
// field for the message key is not rejected, but written without a key.
func NewRejectFunc(s *SinkSettings, env connector.SinkEnv) connector.RejectFunc {
	nameExpander := NewTopicExpander(s, env)
	if nameExpander == nil {
		return nil
	}
	return func(r *stream.Record) (failed stream.FailedLines) {
		values, isSingle := [][]byte{r.Body}, IsSingleMessage(r)
		if !isSingle {
			values = bytes.Split(r.Body, []byte{'\n'})
		}
		for i, value := range values {
			if r.Header[brokermsg.HeaderValue] == brokermsg.ValueFinalNewline {
				value = append(slices.Clip(value), '\n') // as the sink would write it
			}
			// Most records become one Kafka message per line. Some, such as files, become a single message, and fail as a whole.
			if _, err := nameExpander.Name(value, time.Now()); err != nil && isSingle {
				return stream.FailedLines{{Body: r.Body, Err: err}}
			} else if err != nil {
				failed = append(failed, stream.FailedLine{Index: i, Body: slices.Clone(value), Err: err})
			}
		}
		return failed
	}
}

// IsSingleMessage reports whether a record becomes one message, instead of one message per line. That is the case for
// a file, a document, a single line, and a multi-line value that a tap read from a broker.
//
// There is one exception. The value may have started as a single item, either a line with a final newline or one JSON
// document. If a program has since turned it into several items, the record is split into lines.
func IsSingleMessage(r *stream.Record) bool {
	if r.IsIndivisible() || bytes.IndexByte(r.Body, '\n') < 0 {
		return true
	}
	// The tap describes the original value in two headers. HeaderValue says whether it had several lines, ended in a
	// newline, or was null. HeaderSingle is present if it was a single item.
	valueForm := r.Header[brokermsg.HeaderValue]
	return (valueForm == brokermsg.ValueMultiline || valueForm == brokermsg.ValueFinalNewline) &&
		(r.Header[brokermsg.HeaderSingle] == "" || IsSingleLineOrDocument(&r.Out))
}

// IsSingleLineOrDocument reports whether a record is a document, or one line with any white space around it.
func IsSingleLineOrDocument(o *stream.Out) bool {
	return o.IsDocument() || bytes.IndexByte(jsonl.Trim(o.Body), '\n') < 0
}
