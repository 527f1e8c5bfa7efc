package node

import (
	"weir/internal/connector/kafka"
	"weir/node/spec"
	"weir/node/tap"
	"weir/stream"
)

func assembleKafkaTap(f *spec.File, role string, cfg tap.Config, opt AssembleOptions) (stream.Tap, error) {
	k := f.Roles[role].Tap.Kafka
	t, err := kafka.NewTap(kafka.TapConfig{
		Topic: kafkaTopic(k.KafkaTopic), Group: k.Group, Latest: k.Latest, UntilEnd: k.UntilEnd, Trim: k.Trim,
		Blocks: cfg.Block, Files: cfg.Files, Origin: cfg.Origin != nil, SkipBlank: cfg.SkipBlank && !cfg.Files, RecordMax: cfg.RecordMax, Log: opt.Log,
		NoCommit: opt.DataDir == "" && f.FeedsWhole(role),
	})
	if err != nil {
		return nil, err
	}
	return t, nil
}

func assembleKafkaSink(f *spec.File, role string, opt AssembleOptions) (stream.Sink, error) {
	k := f.Roles[role].Sink.Kafka
	s, err := kafka.NewSink(kafka.SinkConfig{Topic: kafkaTopic(k.KafkaTopic), Key: k.Key, Log: opt.Log})
	if err != nil {
		return nil, err
	}
	return s, nil
}

func kafkaTopic(k spec.KafkaTopic) kafka.Topic {
	t := kafka.Topic{Brokers: k.Brokers, Name: k.Topic, TLS: (*kafka.TLS)(k.TLS)}
	if s := k.SASL; s != nil {
		t.SASL = &kafka.SASL{Mechanism: s.Mechanism, User: string(s.User), Password: string(s.Password)}
	}
	return t
}
