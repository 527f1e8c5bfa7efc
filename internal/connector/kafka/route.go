package kafka

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/fileseries"
	"weir/stream"
)

const (
	// missingFor is how long a sink remembers that a topic does not exist.
	missingFor = 10 * time.Second
	// missingMax is how many missing topics stop a sink within that time. They are the sign of a field such as an ID.
	missingMax = 1000
)

// router knows the topics of a sink whose lines name them.
type router struct {
	namer   *fileseries.Namer
	exists  map[string]bool
	missing map[string]error
	since   time.Time // of missing
}

// readSinkTopic reads a topic that may have placeholders.
func readSinkTopic(d *configkey.Decoder, n configkey.Node, key string) (string, error) {
	name, err := d.ExpandedText(n, key)
	if err != nil || d.IsUnresolved(name) {
		return name, err
	}
	if err := fileseries.CheckName(name); err != nil {
		return "", d.Errorf(n, "topic: %v", err)
	}
	if (fileseries.Series{Name: name}).Numbered() {
		return "", d.Errorf(n, "topic has {n}, which numbers files and objects: leave it out")
	}
	sample := *n
	sample.Value = fileseries.SampleName(connector.Env{Node: "x"}.ExpandNode(name), time.Time{})
	_, err = readTopic(d, &sample, key)
	return name, err
}

func openSink(s *SinkSettings, env connector.SinkEnv) (stream.Sink, error) {
	cfg := *s
	cfg.Topic = env.ExpandNode(cfg.Topic)
	sink, err := NewSink(cfg, env.Log)
	if err != nil {
		return nil, err
	}
	if namer := topicNamer(s, env); namer != nil {
		sink.producer.router = &router{namer: namer, exists: make(map[string]bool)}
	}
	return sink, nil
}

// topicNamer returns nil for a sink that has one topic.
func topicNamer(s *SinkSettings, env connector.SinkEnv) *fileseries.Namer {
	if topic := env.ExpandNode(s.Topic); fileseries.HasField(topic) || fileseries.HasTime(topic) {
		return fileseries.NewNamer(topic, env.Time, fileseries.TopicAlphabet).WithZone(env.NameZone())
	}
	return nil
}

// RejectionCheck returns those of a sink: the lines that name no topic. A line that lacks the key is written without one.
func RejectionCheck(s *SinkSettings, env connector.SinkEnv) connector.RejectFunc {
	namer := topicNamer(s, env)
	if namer == nil {
		return nil
	}
	var e encoder
	return func(r *stream.Record) (failed stream.FailedLines) {
		for _, m := range e.encode([]stream.Record{*r}) {
			if _, err := namer.Name(m.value, time.Now()); err != nil && isOneValue(r) {
				return stream.FailedLines{{Body: r.Body, Err: err}}
			} else if err != nil {
				failed = append(failed, stream.FailedLine{Index: m.line, Body: slices.Clone(m.value), Err: err})
			}
		}
		return failed
	}
}

// route gives each message a topic that exists, or a refusal. It returns those without a refusal, also with an error.
func (r *router) route(ctx context.Context, d *dialer, todo []*message) (_ []*message, err error) {
	now := time.Now()
	if now.Sub(r.since) > missingFor {
		r.missing = make(map[string]error)
		r.since = now
	}
	for i := 0; i < len(todo) && err == nil; i++ {
		m := todo[i]
		var name []byte
		if name, m.refusal = r.namer.Name(m.value, now); m.refusal != nil {
			continue
		}
		m.topic = string(name)
		if !r.exists[m.topic] && r.missing[m.topic] == nil {
			err = r.look(ctx, *d, m.topic)
		}
		m.refusal = r.missing[m.topic]
	}
	return slices.DeleteFunc(todo, func(m *message) bool { return m.refusal != nil }), err
}

// look asks the brokers whether a topic exists.
func (r *router) look(ctx context.Context, d dialer, topic string) error {
	if len(r.missing) == missingMax {
		return d.refused(fmt.Errorf("the lines name more than %d topics that do not exist: name them by a field with fewer values", missingMax))
	}
	d.topic = topic
	_, err := d.probeOnce(ctx)
	if errors.Is(err, errHungUp) {
		_, err = d.probe(ctx)
	}
	switch code, _ := errors.AsType[*kerr.Error](err); {
	case err == nil:
		r.exists[topic] = true
	case code == kerr.UnknownTopicOrPartition, code == kerr.InvalidTopicException, code == kerr.TopicAuthorizationFailed:
		r.missing[topic] = fmt.Errorf("it goes to %s, and %w", topic, d.explain(err))
	default:
		return err
	}
	return nil
}
