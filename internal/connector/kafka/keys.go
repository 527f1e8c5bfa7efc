package kafka

import (
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"weir/internal/base/timeparse"
	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/stream"
	"weir/topology"
)

// KafkaTopic says where a topic is, and how to connect. Its name is released, as that of an embedded field.
type KafkaTopic struct {
	Brokers []string // HOST:PORT
	Topic   string
	TLS     *TLS  `json:",omitempty"`
	SASL    *SASL `json:",omitempty"`
}

// TLS has the paths of PEM files.
type TLS struct {
	CA        string `json:",omitempty"` // "" = the system's authorities
	Cert, Key string `json:",omitempty"` // of the client; "" = none
}

// SASL is a login.
type SASL struct {
	Mechanism      string      // plain, scram-sha-256 or scram-sha-512
	User, Password keys.Secret // hosted brokers have a token as the user
}

// TapSettings is a topic whose records are read.
type TapSettings struct {
	KafkaTopic
	Group    string `json:",omitempty"` // gets the acked offsets; "" = none
	Latest   bool   `json:",omitempty"` // from: latest
	UntilEnd bool   `json:",omitempty"` // until: end
	Trim     bool   `json:",omitempty"` // oversize: trim

	Topics []string `json:",omitempty"` // names and patterns, in place of Topic
	Since  int64    `json:",omitempty"` // from: a time, in Unix milliseconds
}

// SinkSettings is a topic that a sink writes.
type SinkSettings struct {
	KafkaTopic
	Key *topology.Key `json:",omitempty"` // nil: that of the record
}

const (
	// brokersMax is the most brokers that a file names. The client learns of the others from these.
	brokersMax = 64
	// groupBytesMax is the most of a group's name, in bytes: longer ones are mistakes.
	groupBytesMax = 255
)

var saslMechanisms = []string{"plain", "scram-sha-256", "scram-sha-512"}

const example = "{brokers: ['127.0.0.1:9092'], topic: orders}"

func (t *KafkaTopic) keys() keys.Set {
	return keys.Set{
		"brokers": keys.NewType(keys.TextOrListSchema, readBrokers).Bind(&t.Brokers, keys.TuningOnly, "The bootstrap brokers, as HOST:PORT."),
		"topic":   keys.NewType(keys.TextSchema, readTopic).Bind(&t.Topic, keys.ChangesLocation, "The name of the topic, which must exist."),
		"tls":     keys.NewType(keys.AnyOf(keys.Bool.Schema, new(TLS).keys().Schema()), readTLS).Bind(&t.TLS, keys.TuningOnly, "Connects with TLS."),
		"sasl":    keys.NewType(new(SASL).keys().Schema("mechanism", "user", "password"), readSASL).Bind(&t.SASL, keys.TuningOnly, "Authenticates with SASL."),
	}
}

func (s *TapSettings) keys() keys.Set {
	return s.KafkaTopic.keys().With(keys.Set{
		"group":    keys.LimitedText(groupBytesMax).Bind(&s.Group, keys.TuningOnly, "The consumer group to which the tap commits its acked offsets."),
		"from":     keys.NewType(keys.TextSchema, s.readFrom).Bind(&s.Since, keys.ChangesStartPosition, "Where to start in a partition without a checkpoint or a committed offset: earliest (default), latest or a time."),
		"topic":    keys.NewType(keys.TextOrListSchema, s.readTopics).Bind(&s.Topics, keys.ChangesLocation, "A topic that exists, a pattern such as 'logs-*' or '^logs-[0-9]+$', or a list of these."),
		"until":    keys.EnumBool("end", "end").Bind(&s.UntilEnd, keys.TuningOnly, "Stops at the current end of the topic, instead of waiting for new records."),
		"oversize": keys.EnumBool("trim", "fail", "trim").Bind(&s.Trim, keys.ChangesResults, "What to do with a record whose key or headers exceed weir's limits; trim omits them (default: fail)."),
	})
}

// TapKind reads a topic.
var TapKind = connector.Tap[*TapSettings]{
	Name: "kafka",
	Doc:  "Reads the records of a Kafka topic.",
	Type: keys.Object[TapSettings]{Keys: (*TapSettings).keys, Needs: []string{"brokers", "topic"}, Example: example}.Type(),
	Traits: func(s *TapSettings, _ connector.TapOptions) connector.TapTraits {
		names, patterns := s.topics()
		return connector.TapTraits{
			Endless: !s.UntilEnd, Resumes: true, StableIDs: true, Commits: s.Group != "", SkipsOld: s.Latest,
			Remote: true, Headers: true, Origin: true, WholeFiles: true,
			Brokers: s.Brokers, Topics: names, TopicPatterns: patterns,
		}
	},
	Open: func(s *TapSettings, env connector.TapEnv) (stream.Tap, error) {
		cut := env.Text
		cfg := TapConfig{
			TapSettings: *s, NoCommit: env.VolatileAcks, Counted: env.Counted, Log: env.Log,
			AnyRecords: env.AnyRecords, Documents: env.Documents, Tombstones: env.Tombstones, Meta: env.Meta,
			Blocks: cut.Block, Files: cut.Files, Origin: cut.Origin != nil, SkipBlank: cut.SkipBlank && !cut.Files, RecordMax: cut.RecordMax,
		}
		if len(s.Topics) > 0 {
			return newTopicsTap(cfg)
		}
		return NewTap(cfg)
	},
}

// readTopics reads names and patterns. A single name goes into Topic instead.
func (s *TapSettings) readTopics(d *keys.Decoder, n keys.Node, key string) (all []string, _ error) {
	for _, v := range keys.AsList(n).Content {
		entry, err := d.ExpandedText(v, key)
		if err != nil {
			return nil, err
		}
		if !isPattern(entry) {
			_, err = readTopic(d, v, key)
		} else if _, bad := regexp.Compile(expression(entry)); bad != nil && !d.IsUnresolved(entry) {
			err = d.Errorf(v, "topic: %s", keys.Truncate(bad.Error()))
		}
		if err != nil {
			return nil, err
		}
		all = append(all, entry)
	}
	if len(all) == 0 || len(all) > topicsMax {
		return nil, d.Errorf(n, "topic has %d entries, it can have 1 to %d", len(all), topicsMax)
	}
	if len(all) == 1 && !isPattern(all[0]) {
		s.Topic = all[0]
		return nil, nil
	}
	return all, nil
}

// readFrom reads a time. The word latest goes into Latest instead.
func (s *TapSettings) readFrom(d *keys.Decoder, n keys.Node, key string) (int64, error) {
	text, err := d.ExpandedText(n, key)
	s.Latest = text == "latest"
	if err != nil || s.Latest || text == "earliest" || d.IsUnresolved(text) {
		return 0, err
	}
	t, err := timeparse.Parse(text)
	if err != nil {
		return 0, d.Errorf(n, "from is %q: it can be earliest, latest or a time such as 2026-10-01T12:00:00Z", keys.Truncate(text))
	}
	return max(t.UnixMilli(), 0), nil
}

func (s *SinkSettings) keys() keys.Set {
	key := new(topology.Key)
	return s.KafkaTopic.keys().With(keys.Set{
		"topic": keys.NewType(keys.TextSchema, readSinkTopic).Bind(&s.Topic, keys.ChangesLocation, "The name of the topic, which must exist. It may have placeholders."),
		"key":   connector.RecordKey(key, keys.ChangesResults).OnPresent(func() { s.Key = key }),
	})
}

// SinkKind writes a topic.
var SinkKind = connector.Sink[*SinkSettings]{
	Name:    "kafka",
	Doc:     "Writes each line to a Kafka topic.",
	Type:    keys.Object[SinkSettings]{Keys: (*SinkSettings).keys, Needs: []string{"brokers", "topic"}, Example: example}.Type(),
	Options: []string{"time", "zone"},
	Check: func(d *keys.Decoder, n keys.Node, s *SinkSettings, o *connector.SinkOptions) error {
		return o.CheckTime(d, n, s.Topic)
	},
	Traits: func(s *SinkSettings, _ connector.SinkOptions) connector.SinkTraits {
		return connector.SinkTraits{Stores: connector.StoresMessages, Brokers: s.Brokers, Topic: s.Topic}
	},
	Open: openSink,
}

// readBrokers reads one text or a list of them. A text may have several brokers with commas between them, as variables often do.
func readBrokers(d *keys.Decoder, n keys.Node, _ string) (all []string, _ error) {
	for _, v := range keys.AsList(n).Content {
		text, err := d.ExpandedText(v, "brokers")
		if err != nil {
			return nil, err
		}
		for broker := range strings.SplitSeq(text, ",") {
			if broker = strings.TrimSpace(broker); !strings.Contains(broker, ":") && broker != "" && !d.IsUnresolved(broker) {
				broker += ":9092"
			}
			host, port, err := net.SplitHostPort(broker)
			p, bad := strconv.ParseUint(port, 10, 16)
			if !d.IsUnresolved(broker) && (err != nil || bad != nil || p == 0 || host == "" || strings.ContainsAny(host, "/@ ")) {
				return nil, d.Errorf(v, "a broker must be HOST:PORT, without a scheme or a user: tls and sasl are keys of their own") // it may have a password
			}
			all = append(all, broker)
		}
	}
	if len(all) == 0 {
		return nil, d.Errorf(n, "brokers is empty")
	}
	if len(all) > brokersMax {
		return nil, d.Errorf(n, "brokers has %d entries, it can have %d", len(all), brokersMax)
	}
	return all, nil
}

func readTopic(d *keys.Decoder, n keys.Node, _ string) (string, error) {
	s, err := d.ExpandedText(n, "topic")
	if legal, _ := regexp.MatchString(`^[a-zA-Z0-9._-]+$`, s); err == nil && !d.IsUnresolved(s) && (!legal || len(s) > 249 || s == "." || s == "..") {
		err = d.Errorf(n, "topic is %q: Kafka allows letters a-z and A-Z, digits, '.', '_' and '-', 249 at most", keys.Truncate(s))
	}
	return s, err
}

func (t *TLS) keys() keys.Set {
	return keys.Set{
		"ca":   keys.Path.Bind(&t.CA, keys.TuningOnly, "A PEM file with the certificate authorities to trust (default: the system's)."),
		"cert": keys.Path.Bind(&t.Cert, keys.TuningOnly, "A PEM file with the client's certificate."),
		"key":  keys.Path.Bind(&t.Key, keys.TuningOnly, "A PEM file with the private key that belongs to cert."),
	}
}

// readTLS reads true, false or a mapping.
func readTLS(d *keys.Decoder, n keys.Node, _ string) (*TLS, error) {
	var t TLS
	if !keys.IsMapping(n) {
		word, err := d.Enum(n, "tls", []string{"true", "false"})
		if word != "true" {
			return nil, err
		}
		return &t, nil
	}
	err := d.DecodeMapping(n, "tls", t.keys())
	if err == nil && (t.Cert == "") != (t.Key == "") {
		err = d.Errorf(n, "tls needs both cert and key for a client certificate")
	}
	return &t, err
}

func (s *SASL) keys() keys.Set {
	return keys.Set{
		"mechanism": keys.NewType(keys.TextSchema, readMechanism).Bind(&s.Mechanism, keys.TuningOnly, keys.JoinOr(saslMechanisms)+"."),
		"user":      keys.SecretText.Bind(&s.User, keys.TuningOnly, "The name of the user."),
		"password":  keys.SecretText.Bind(&s.Password, keys.TuningOnly, "The password, as in '${PASSWORD}'."),
	}
}

// readSASL reads a login. No error repeats a text in place of the mapping, since that may have a password.
func readSASL(d *keys.Decoder, n keys.Node, key string) (s *SASL, err error) {
	s = new(SASL)
	if keys.IsMapping(n) {
		err = d.DecodeMapping(n, key, s.keys())
	}
	if err == nil && (s.Mechanism == "" || s.User == "" || s.Password == "") {
		err = d.Errorf(n, "sasl needs mechanism, user and password, as in {mechanism: scram-sha-256, user: weir, password: '${PASSWORD}'}")
	}
	return s, err
}

func readMechanism(d *keys.Decoder, n keys.Node, key string) (string, error) {
	text, err := d.ExpandedText(n, key)
	mechanism := strings.ToLower(text)
	if err == nil && !d.IsUnresolved(text) && !slices.Contains(saslMechanisms, mechanism) {
		err = d.Errorf(n, "mechanism is %q: it can be %s", keys.Truncate(text), keys.JoinOr(saslMechanisms))
	}
	return mechanism, err
}
