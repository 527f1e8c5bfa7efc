package kafka

import (
	"weir/internal/connector"
	"weir/internal/connector/kafka/kafkaconfig"
	"weir/stream"
)

// Driver implements kafkaconfig.Driver.
type Driver struct{}

// OpenTap implements kafkaconfig.Driver.
func (Driver) OpenTap(s *kafkaconfig.TapSettings, env connector.TapEnv) (stream.Tap, error) {
	framing := env.Text // how text is split into records
	cfg := TapConfig{
		// VolatileAcks means that a downstream role acks records that it has not stored durably, so no offsets may be
		// committed. Counted names the downstream roles whose results would be wrong if the tap reread or skipped input.
		TapSettings: *s, NoCommit: env.VolatileAcks, Counted: env.Counted, Log: env.Log,
		NeedsCommits: env.VolatilePositions,
		// The remaining fields come from the pipeline's plan:
		//   - AnyRecords means that the user has not chosen between lines and blocks, so the tap may choose.
		//   - Documents means that each JSON document must be converted to one line.
		//   - Tombstones means that a downstream sink stores messages without a value.
		//   - Meta means that a downstream jq filter reads the metadata of messages.
		AnyRecords: env.AnyRecords, Documents: env.Documents, Tombstones: env.Tombstones, Meta: env.Meta,
		Blocks: framing.Block, Files: framing.Files, Origin: framing.Origin != nil,
		SkipBlank: framing.SkipBlank && !framing.Files, RecordMax: framing.RecordMax,
	}
	if env.Counted.Keeper != "" && env.DataDir == "" && !env.VolatileAcks {
		env.Log.Warn("the group's offsets outlive this run, but without a data directory the state of a role downstream does not",
			"group", s.Group, "role", env.Counted.Keeper, "remedy", "use --data-dir")
	}
	if len(s.Topics) > 0 {
		return newMultiTopicTap(cfg)
	}
	return NewTap(cfg)
}

// OpenSink creates a sink, and gives it a topicRouter if its topic varies from line to line.
func (Driver) OpenSink(s *kafkaconfig.SinkSettings, env connector.SinkEnv) (stream.Sink, error) {
	cfg := *s
	cfg.Topic = env.ExpandNode(cfg.Topic) // Replaces {node} with this node's ID.
	sink, err := NewSink(cfg, env.Log)
	if err != nil {
		return nil, err
	}
	if nameExpander := kafkaconfig.NewTopicExpander(s, env); nameExpander != nil {
		sink.producer.router = &topicRouter{nameExpander: nameExpander, exists: make(map[string]bool)}
	}
	return sink, nil
}
